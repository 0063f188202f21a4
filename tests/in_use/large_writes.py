"""The tasks that write many znodes. Each sets its scene, says what the user wants, and runs the commands."""

import json
import shlex
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import urlencode

from tests.in_use.drawn import Operator, printed_command
from tools.harness.in_use.bystanders import CONFIG, PASSWORD
from tools.harness.in_use.replay import SYSTEM, Tree, Znode, subtree
from tools.harness.in_use.task import Asked, Outcome
from tools.harness.in_use.users import ALICE, ANYONE, BOB, SHOP_ACL, SUPER, Acls, for_kazoo
from zkstore.model.acl import ADMIN, ALL, CREATE, DELETE, OPEN_ACL, READ, WRITE
from zkstore.model.public import opens
from zkstore.model.text_paths import is_within, parent_of

_PERMISSIONS: Final = {CREATE: "create", DELETE: "delete", READ: "read", WRITE: "write", ADMIN: "admin"}
_QUOTAS: Final = f"{SYSTEM}/quota"
_NEW_ACLS: Final = ((ALICE.entry(), BOB.entry()), (ALICE.entry(), BOB.entry(), ANYONE.entry(READ)), OPEN_ACL)

# --- what went wrong before -----------------------------------------------------------------------


def _bad_deploy(operator: Operator) -> None:
    """Change, delete and add settings, open one znode, and close another."""
    ensemble, admin = operator.ensemble, operator.ensemble.admin
    for number, (path, data) in enumerate(ensemble.settings(CONFIG, "broken").items()):
        if number % 3:
            admin.set_async(path, data)
        else:
            admin.delete_async(path)
    ensemble.create({f"{CONFIG}/added": Znode(b"by mistake", SHOP_ACL), "/blog/added": Znode(b"by mistake")})
    for path in (CONFIG, "/blog/drafts"):
        admin.set(path, b"nothing to hide")
        admin.set_acls(path, for_kazoo(OPEN_ACL))
    admin.set_acls("/shop/catalog", for_kazoo(SHOP_ACL))
    admin.set("/shop/catalog", b"not announced yet")
    ensemble.bystanders.act("produce", "consume", "lock")


def _accident(operator: Operator) -> dict[str, Znode]:
    """Delete the subtree while the programs run, until that succeeds. Return each znode as it was first deleted."""
    ensemble = operator.ensemble
    top = "/shop" if operator.top in ("/", SYSTEM) else operator.top
    batches = operator.rng.choice([[], ["-b", str(2 + ensemble.layout.settings // 4)]])
    ensemble.bystanders.act("produce", "consume", "consume")
    ensemble.ask(Asked(deletes=(top,)))
    ensemble.run("shell", "deleteall", "--dry-run", top)
    careless = Operator(ensemble, operator.conditions._replace(interruption=None))
    if not careless.run("shell", "deleteall", *batches, top).is_success:
        ensemble.run("shell", "deleteall", top)
    deletes = ensemble.task.own_changes(ensemble.task.began_zxid)
    return subtree({change.path: change.before for change in reversed(deletes)}, top)


def _mishap(operator: Operator) -> None:
    operator.rng.choice([_bad_deploy, _accident])(operator)
    _notice_later(operator)


def _notice_later(operator: Operator) -> None:
    operator.let_programs_act()
    operator.ensemble.catch_up()


def _good_moment(operator: Operator) -> int:
    ensemble = operator.ensemble
    return operator.rng.choice([ensemble.leaked_zxid, ensemble.rotated_zxid, ensemble.replay.zxid])


def _back_to(operator: Operator, top: str, zxid: int) -> Asked:
    replay = operator.ensemble.replay
    wanted = {**dict.fromkeys(subtree(replay.tree, top)), **subtree(replay.tree_at(zxid), top)}
    quotas = (_QUOTAS,) if is_within(_QUOTAS, top) else ()  # The ensemble checks that a lost quota was announced.
    return Asked(operator.user, wanted, overwrites=quotas, as_of_zxid=zxid, reverts_until_zxid=replay.zxid)


def _one_bad_value(operator: Operator) -> tuple[int, Asked]:
    """Set a value, and perhaps change the znode again. Return the zxid of the first write, and its reversal."""
    ensemble = operator.ensemble
    path = operator.rng.choice([PASSWORD, "/shop/catalog", "/blog"])
    good = ensemble.replay.tree[path].data
    zxid = ensemble.admin.set(path, b"a typo").mzxid
    if operator.conditions.turns:
        close = partial(ensemble.admin.set_acls, path, for_kazoo((ALICE.entry(), BOB.entry())))
        correct = partial(ensemble.admin.set, path, b"corrected by hand")
        operator.rng.choice([close, correct, operator.let_programs_act])()
    ensemble.catch_up()
    return zxid, Asked(operator.user, {path: ensemble.replay.tree[path]._replace(data=good)}, reverts_until_zxid=zxid)


def _relocated(tree: Tree, top: str, target: str) -> dict[str, Znode]:
    return {
        (target.rstrip("/") + path.removeprefix(top.rstrip("/"))).rstrip("/") or "/": znode
        for path, znode in subtree(tree, top).items()
    }


# --- on the command line --------------------------------------------------------------------------


def deleteall(operator: Operator) -> Outcome:
    batches = operator.rng.choice([[], ["-b", "5"]])
    operator.ensemble.ask(Asked(operator.user, deletes=(operator.top,)))
    operator.ensemble.preview("shell", "deleteall", "--dry-run", operator.top)
    return operator.run("shell", "deleteall", *batches, operator.top)


def set_acl(operator: Operator) -> Outcome:
    acl = operator.rng.choice(_NEW_ACLS)
    text = ",".join(
        f"{each['scheme']}:{each['id']}:{''.join(name[0] for name in each['may'])}" for each in _as_json(acl)
    )
    operator.ensemble.ask(Asked(operator.user, acls={operator.top: acl}))
    operator.ensemble.preview("shell", "setAcl", "-R", "--dry-run", operator.top, text)
    return operator.run("shell", "setAcl", "-R", operator.top, text)


def _choose_old_acls(operator: Operator) -> None:
    task = operator.ensemble.task
    task.asked = replace(task.asked, opens=True)


def _with_old_acls_if_asked(operator: Operator, *arguments: str) -> Outcome:
    outcome = operator.run(*arguments)
    if "--old-acls for the old ones" not in outcome.last_line:
        return outcome
    _choose_old_acls(operator)
    return operator.run(*arguments, "--old-acls")


def _restore(operator: Operator, zxid: int, asked: Asked, *flags: str) -> Outcome:
    ensemble = operator.ensemble
    ensemble.ask(asked)
    source = [str(ensemble.member.data_dir), "--at", hex(zxid), "--subtree", operator.top]
    return _with_old_acls_if_asked(operator, "restore", *source, "--to", ensemble.stepper.address, *flags)


def restore(operator: Operator, *flags: str) -> Outcome:
    zxid = _good_moment(operator)
    _accident(operator)
    _notice_later(operator)
    wanted = subtree(operator.ensemble.replay.tree_at(zxid), operator.top)
    return _restore(operator, zxid, Asked(operator.user, wanted, as_of_zxid=zxid), *flags)


def restore_over(operator: Operator) -> Outcome:
    zxid = _good_moment(operator)
    _mishap(operator)
    asked = replace(_back_to(operator, operator.top, zxid), overwrites=(operator.top,), opens=operator.top == "/")
    return _restore(operator, zxid, asked, "--overwrite")


def restore_elsewhere(operator: Operator) -> Outcome:
    zxid, target = _good_moment(operator), operator.rng.choice(["/old", "/shop/old"])
    wanted = _relocated(operator.ensemble.replay.tree_at(zxid), operator.top, target)
    return _restore(operator, zxid, Asked(operator.user, wanted), "--as", target)


def _undo(operator: Operator, asked: Asked, *selection: str) -> Outcome:
    ensemble = operator.ensemble
    ensemble.ask(asked)
    reads_files = operator.user != SUPER or operator.rng.random() < 0.5
    source = [str(ensemble.member.data_dir)] if reads_files else []
    preview = ensemble.preview("undo", *source, *selection, "--to", ensemble.stepper.address)
    command = printed_command(preview)
    return preview if command is None else _with_old_acls_if_asked(operator, *command)


def undo_since(operator: Operator) -> Outcome:
    zxid = _good_moment(operator)
    _mishap(operator)
    return _undo(operator, _back_to(operator, operator.top, zxid), "--subtree", operator.top, "--since", hex(zxid))


def undo_txn(operator: Operator) -> Outcome:
    zxid, asked = _one_bad_value(operator)
    return _undo(operator, asked, "--txn", hex(zxid))


def _put_back(operator: Operator, list_rows: Callable[[], list[dict]], put_back: Callable[[dict], Outcome]) -> Outcome:
    """Put back each listed deletion of the sessions that caused the accident, in the order of the list."""
    ensemble = operator.ensemble
    wanted = _accident(operator)
    deletes = ensemble.task.own_changes(ensemble.task.began_zxid)
    culprits = {change.session_id for change in deletes}
    _notice_later(operator)
    ensemble.ask(Asked(operator.user, wanted, as_of_zxid=deletes[0].zxid))

    def put_back_as_deleted(row: dict) -> Outcome:
        """A program may have recreated a znode between two attempts to delete it. Each row asks for its own ACL."""
        originals = dict(wanted)
        for change in reversed(deletes):
            if change.session_id == int(row["session"], 16) and change.before and wanted.get(change.path):
                wanted[change.path] = originals[change.path]._replace(acl=change.before.acl)
        outcome = put_back(row)
        wanted.update(originals)  # In the end, the first ones must be back.
        return outcome

    outcomes = [put_back_as_deleted(row) for row in list_rows() if int(row["session"], 16) in culprits]
    failures = [outcome for outcome in outcomes if not outcome.is_success]
    return Outcome(
        "put it back",
        is_success=not failures,
        text="\n".join(outcome.text for outcome in outcomes),
        has_omissions=bool(failures) and all(outcome.has_omissions for outcome in failures),
    )


def put_back(operator: Operator) -> Outcome:
    ensemble = operator.ensemble

    def list_rows() -> list[dict]:
        listing = ensemble.preview("inspect", str(ensemble.member.data_dir), "deleted", "--json")
        return [row for row in map(json.loads, listing.body.splitlines()) if "command" in row]

    def run_command_of(row: dict) -> Outcome:
        _, *arguments = shlex.split(row["command"].replace(ensemble.member.address, ensemble.stepper.address))
        return _with_old_acls_if_asked(operator, *arguments)

    return _put_back(operator, list_rows, run_command_of)


# --- over HTTP ------------------------------------------------------------------------------------


def _mostly_as_super(operator: Operator) -> None:
    """Others are refused at once, so they get few seeds."""
    operator.user = operator.rng.choice([operator.user, SUPER, SUPER, SUPER])


def admin_restore(operator: Operator) -> Outcome:
    _mostly_as_super(operator)
    ensemble = operator.ensemble
    snapshot = ensemble.request("GET", "/commands/snapshot?streaming=true").body
    zxid = ensemble.replay.zxid
    _mishap(operator)
    ensemble.ask(replace(_back_to(operator, "/", zxid), overwrites=("/",), names_acls=True))
    ensemble.preview_request("POST", "/commands/restore?dry_run=true", snapshot)
    return operator.send(partial(ensemble.request, "POST", "/commands/restore", snapshot))


def _as_json(acl: Acls) -> list[dict]:
    return [
        {
            "scheme": entry.scheme,
            "id": entry.id,
            "may": [name for bit, name in _PERMISSIONS.items() if entry.perms & bit],
        }
        for entry in acl
    ]


def _confirm(operator: Operator, action: str, fields: dict, file: bytes | None = None) -> Outcome:
    """Read an action's preview, and then send the action: as the page does, or without a mark, as a script may."""

    def target_and_body(route: str, given: dict) -> tuple[str, bytes | dict]:
        return (route, given) if file is None else (f"{route}?{urlencode(given)}", file)

    preview = operator.ensemble.preview_request("POST", *target_and_body(f"/api/preview/{action}", fields))
    if preview.is_success and json.loads(preview.body)["openings"]:
        _choose_old_acls(operator)
        fields = {**fields, "old_acls": "true"}
        preview = operator.ensemble.preview_request("POST", *target_and_body(f"/api/preview/{action}", fields))
    if operator.rng.random() < 0.5 and preview.is_success:
        fields = {**fields, "mark": json.loads(preview.body)["mark"]}
    return operator.ensemble.request("POST", *target_and_body(f"/api/{action}", fields))


def web_delete(operator: Operator) -> Outcome:
    ensemble = operator.ensemble

    def count_and_delete() -> Outcome:
        counted = ensemble.request("POST", "/api/count", {"path": operator.top})
        if not counted.is_success:
            return counted
        return _confirm(
            operator, "delete", {"path": operator.top, "version": -1, "count": json.loads(counted.body)["count"]}
        )

    ensemble.ask(Asked(operator.user, deletes=(operator.top,)))
    return operator.send(count_and_delete)


def web_acl(operator: Operator) -> Outcome:
    acl = operator.rng.choice(_NEW_ACLS)
    operator.ensemble.ask(Asked(operator.user, acls={operator.top: acl}))
    fields = {"path": operator.top, "acl": _as_json(acl), "version": -1, "with_subtree": True}
    return operator.send(partial(_confirm, operator, "acl", fields))


def web_copy(operator: Operator, *, moves: bool) -> Outcome:
    ensemble = operator.ensemble
    top = CONFIG if moves and operator.top == "/shop" else operator.top  # A subtree with a lock cannot move.
    if operator.user != SUPER:
        top = operator.rng.choice([top, PASSWORD])
    wanted = _relocated(ensemble.replay.tree, top, "/new")
    ensemble.ask(Asked(operator.user, wanted, copies={top: "/new"}, moves=moves))
    return operator.send(partial(_confirm, operator, "copy", {"path": top, "target": "/new", "moves": moves}))


def web_import(operator: Operator) -> Outcome:
    """Promote /staging, or load an earlier export of the subtree. Super may import the user's file."""
    ensemble, zxid = operator.ensemble, _good_moment(operator)
    source = operator.rng.choice(["/staging", operator.top])
    export = ensemble.request("GET", f"/api/export?path={source}&at={zxid:#x}", user=operator.user)
    if not export.is_success:
        return export
    exported = {json.loads(line).get("path") for line in export.body.splitlines()}
    in_file = {path: znode for path, znode in ensemble.replay.tree_at(zxid).items() if path in exported}
    if source == operator.top:
        _mishap(operator)
    wanted = _relocated(in_file, source, operator.top)
    fields = {"path": operator.top}
    live = ensemble.replay.tree
    # Import refuses to write a closed value into a znode that a mishap has opened, and advises the file's ACLs.
    would_publish = any(path in live and opens(live[path].acl, znode.acl) & READ for path, znode in wanted.items())
    takes_file_acls = operator.rng.random() < 0.3 or would_publish
    operator.user = user = operator.rng.choice([operator.user, SUPER])
    if takes_file_acls:
        fields["file_acls"] = "true"
    else:
        wanted = _with_live_acls(operator, wanted)
    ensemble.ask(Asked(user, wanted, as_of_zxid=zxid, overwrites=(operator.top,), keeps_acls=not takes_file_acls))
    if takes_file_acls:
        _choose_old_acls(operator)
    return operator.send(partial(_confirm, operator, "import", fields, export.body))


def _with_live_acls(operator: Operator, in_file: Tree) -> dict[str, Znode]:
    """Let existing znodes keep their ACLs. A new one that is just as open as its parent follows its new parent."""
    live, user = operator.ensemble.replay.tree, operator.user
    wanted: dict[str, Znode] = {}
    for path, znode in sorted(in_file.items()):
        parent = parent_of(path)
        follows_parent = parent in wanted and znode.acl == in_file[parent].acl == OPEN_ACL
        acl = znode.acl
        if path in live:
            acl = live[path].acl
        elif follows_parent:
            acl = wanted[parent].acl
            if operator.ensemble.layout.inherits_acls and user != SUPER and user.perms(acl) != ALL:
                acl += (user.entry(),)  # as after any create
        wanted[path] = znode._replace(acl=acl)
    return wanted


def _take_back(operator: Operator, **which: str) -> Outcome:
    plan = operator.ensemble.preview_request("GET", f"/api/plan?{urlencode(which)}")
    if plan.is_success and json.loads(plan.body)["openings"]:
        _choose_old_acls(operator)
        which["old_acls"] = "true"
    if plan.is_success:
        plan = operator.ensemble.preview_request("POST", "/api/preview/take-back", which)
    if not plan.is_success:
        return plan
    return operator.ensemble.request("POST", "/api/take-back", {**which, "mark": json.loads(plan.body)["mark"]})


def web_undo_since(operator: Operator) -> Outcome:
    zxid = _good_moment(operator)
    _mishap(operator)

    def review_and_confirm() -> Outcome:
        # A second review also shows what the programs have written since the first.
        operator.ensemble.catch_up()
        operator.ensemble.task.asked = _back_to(operator, operator.top, zxid)
        return _take_back(operator, what="since", path=operator.top, at=hex(zxid))

    operator.ensemble.ask(_back_to(operator, operator.top, zxid))
    return operator.send(review_and_confirm)


def web_undo_txn(operator: Operator) -> Outcome:
    zxid, asked = _one_bad_value(operator)
    operator.ensemble.ask(asked)
    return operator.send(partial(_take_back, operator, what="txn", at=hex(zxid)))


def web_put_back(operator: Operator) -> Outcome:
    def list_rows() -> list[dict]:
        return json.loads(operator.ensemble.request("GET", "/api/gone?path=/", user=SUPER).body)["gone"]

    def confirm(row: dict) -> Outcome:
        return operator.send(
            partial(_take_back, operator, what="gone", path=row["path"], at=row["as_of"], until=row["zxid"])
        )

    _mostly_as_super(operator)
    return _put_back(operator, list_rows, confirm)


class LargeWrite(NamedTuple):
    """A task, and the commands and routes that it runs."""

    do: Callable[[Operator], Outcome]
    runs: tuple[str, ...]


LARGE_WRITES: Final = {
    "deleteall": LargeWrite(deleteall, ("shell deleteall",)),
    "set-acl": LargeWrite(set_acl, ("shell setAcl",)),
    "restore": LargeWrite(restore, ("restore",)),
    "restore-merge": LargeWrite(lambda operator: restore(operator, "--merge"), ("restore",)),
    "restore-over": LargeWrite(restore_over, ("restore",)),
    "restore-elsewhere": LargeWrite(restore_elsewhere, ("restore",)),
    "undo-since": LargeWrite(undo_since, ("undo",)),
    "undo-txn": LargeWrite(undo_txn, ("undo",)),
    "put-back": LargeWrite(put_back, ("inspect deleted", "restore")),
    "admin-restore": LargeWrite(admin_restore, ("GET /commands/snapshot", "POST /commands/restore")),
    "web-delete": LargeWrite(web_delete, ("POST /api/count", "POST /api/preview/delete", "POST /api/delete")),
    "web-acl": LargeWrite(web_acl, ("POST /api/preview/acl", "POST /api/acl")),
    "web-copy": LargeWrite(partial(web_copy, moves=False), ("POST /api/preview/copy", "POST /api/copy")),
    "web-move": LargeWrite(partial(web_copy, moves=True), ("POST /api/preview/copy", "POST /api/copy")),
    "web-import": LargeWrite(web_import, ("GET /api/export", "POST /api/preview/import", "POST /api/import")),
    "web-undo-since": LargeWrite(
        web_undo_since, ("GET /api/plan", "POST /api/preview/take-back", "POST /api/take-back")
    ),
    "web-undo-txn": LargeWrite(web_undo_txn, ("GET /api/plan", "POST /api/preview/take-back", "POST /api/take-back")),
    "web-put-back": LargeWrite(web_put_back, ("GET /api/gone", "POST /api/take-back")),
}
