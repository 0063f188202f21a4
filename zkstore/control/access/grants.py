"""Grants access on one znode, or on a subtree wherever another identity has it. No grant guesses what is a secret."""

from collections.abc import Callable, Collection
from shlex import quote

from zkstore.client import internals, new_acls
from zkstore.control.access import rules, subtrees
from zkstore.control.access.outcome import Outcome
from zkstore.control.access.rules import ANYBODY, Grant, Roles, RoleState, Step
from zkstore.control.access.stored import Findings, StoredAcls
from zkstore.errors import ClientError
from zkstore.model import acl as acls
from zkstore.model import roles as role_acls
from zkstore.model.acl import ROLE, Acl, Identity, perm_letters
from zkstore.model.identity_names import identity_text
from zkstore.model.paths import is_reserved


async def on_znode(stored: StoredAcls, path: str, entry: Acl, *, may_have_children: bool, is_applied: bool) -> Outcome:
    """Give WHO exactly the entry's permissions on one znode."""
    acl, entry = await _checked(stored, path, entry)
    _, stat = await stored.ask(stored.client.get_acl, path)
    if stat.num_children and not may_have_children:
        raise ClientError(
            f"{path} has children, so nothing was changed. Add --like OTHER to grant, on each znode, what OTHER has"
            f" there (`zkstore access {quote(path)}` shows who has what), or --only to change {path} alone"
        )
    subtrees.refuse_lockout(stored, path, acl, rules.with_entry(acl, entry))

    def step(_: str, acl: tuple[Acl, ...], roles: Roles) -> Step:
        return rules.step_to(rules.with_entry(acl, entry), acl, stored.caller, roles)

    found = await stored.change(path, step, tree=stored.client, is_written=is_applied)
    problems = found.problems | dict.fromkeys(found.unreadable, subtrees.MAY_NOT_READ)
    if not found.changed and problems:
        raise ClientError(f"{path}: {problems[path]}")
    outcome = Outcome(sorted(found.changed), granted=dict.fromkeys(found.changed, entry.perms))

    who = Identity(entry.scheme, entry.id)
    had = rules.perms_of(who, acl)
    if lost := had & ~entry.perms:
        outcome.notes.append(f"{identity_text(who)} had {perm_letters(had)} on {path}, and loses {perm_letters(lost)}")
    outcome.notes += _notes(stored, path, acl, entry)
    return outcome


async def on_subtree(
    stored: StoredAcls, top: str, entry: Acl, like: Identity, excepted: Collection[str], *, is_applied: bool
) -> Outcome:
    """Add those of the entry's permissions that `like` has on each znode. A repeat finishes an interrupted grant.

    `top` is written last, so that a program which follows it never finds half of its znodes closed.
    """
    acl, entry = await _checked(stored, top, entry)
    for path in excepted:
        if not await stored.ask(new_acls.exists, stored.client, path):
            raise ClientError(f"--except names {path}, which does not exist, so nothing was changed; check its name")
    grant = Grant(entry, like, excepted, acl, stored.caller)
    done = {top}  # No znode gets the grant twice, since somebody may have revoked it in between.
    granted: dict[str, int] = {}
    skipped: dict[str, str] = {}
    problems: dict[str, str] = {}

    def step(path: str, acl: tuple[Acl, ...], roles: Roles) -> Step:
        due = grant.step(path, acl, roles)
        return Step(skipped=due.skipped) if path in done else due

    def note(found: Findings) -> None:
        granted.update({path: grant.perms_under(found.acls[path]) for path in found.changed & found.acls.keys()})
        skipped.update(dict.fromkeys(found.others_ephemerals, f"it is ephemeral, and {rules.MAY_NOT_CHANGE}"))
        problems.update(found.problems)
        done.update(found.acls)

    async def walk() -> Findings:
        roles = role_acls.named_in([entry])
        found = await stored.walk(top, step, is_written=is_applied, is_wanted=_may_get_grant(stored, top), roles=roles)
        note(found)
        return found

    found = await walk()
    _require_other(grant, top, found)
    note(await stored.change(top, grant.step, tree=stored.client, is_written=is_applied))
    if is_applied and granted:  # A child that was created meanwhile may have inherited the old ACL.
        for _ in range(subtrees.ROUNDS_MAX):
            if not (found := await walk()).changed:
                break
        else:
            problems[min(found.changed)] = "new znodes keep coming without this grant; let their program add it"

    problems |= dict.fromkeys(found.unlisted, subtrees.UNLISTED)
    if top in found.unreadable:
        problems[top] = subtrees.MAY_NOT_READ
    skipped |= found.skipped | dict.fromkeys(found.unreadable, subtrees.MAY_NOT_READ)
    notes = _notes(stored, top, acl, entry._replace(perms=grant.perms_under(acl)))
    return Outcome(sorted(granted), skipped, subtrees.sentences(problems), granted, notes)


async def _checked(stored: StoredAcls, path: str, entry: Acl) -> tuple[tuple[Acl, ...], Acl]:
    """Return the znode's ACL, and the entry with its hash. Raises ClientError."""
    acl = await subtrees.acl_to_change(stored, path)
    if not rules.may_change(acl, stored.caller):
        raise ClientError(f"{path}: {rules.MAY_NOT_CHANGE}")
    who = rules.with_hash(Identity(entry.scheme, entry.id), acl, path)
    if who.scheme == ROLE and (await stored.role(who.id)).state is RoleState.MISSING:
        raise subtrees.missing_role(who.id)
    return acl, Acl(entry.perms, *who)


def _require_other(grant: Grant, top: str, found: Findings) -> None:
    """Raise ClientError if the grant has found nothing to copy. It has then written nothing."""
    reached = {acl for path, acl in found.acls.items() if path not in found.skipped}
    if any(map(grant.perms_under, reached)):
        return
    other = identity_text(grant.like)
    if any(rules.is_named_in(acl, grant.like) for acl in reached):
        reason = f"{other} has none of {perm_letters(grant.entry.perms)} at or below {top}"
    else:
        reason = f"no ACL at or below {top} names {other}"
    raise ClientError(f"{reason}, so nothing was changed. `zkstore access {quote(top)}` shows the names in its ACLs")


def _notes(stored: StoredAcls, path: str, acl: tuple[Acl, ...], entry: Acl) -> list[str]:
    notes = []
    is_root = internals.chroot_of(stored.client).to_server(path) == b"/"
    public = rules.perms_of(ANYBODY, acl)
    if entry.scheme != ANYBODY.scheme and public and not (is_root and public == acls.READ):  # Clients need to read /.
        notes.append(f"world:anyone admits everybody to {path}, until you revoke that")
    if entry.perms == acls.ALL and is_root:
        notes.append("all rights on / make an admin. For a role, that goes for its members and its managers")
    return notes


def _may_get_grant(stored: StoredAcls, top: str) -> Callable[[str], bool]:
    """A grant on / stops at /zookeeper, whose ACLs decide who may change the ensemble's members and the quotas."""
    chroot = internals.chroot_of(stored.client)
    if is_reserved(chroot.to_server(top)):
        return subtrees.is_for_users(stored)
    return lambda path: not is_reserved(chroot.to_server(path))
