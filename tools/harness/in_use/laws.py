"""The four laws. They know no command: they compare the log, and what the programs saw, with what the user asked for.

Call `after_command` after every command, and `after_task` when the user has nothing left to run.

Unless the user asked for it, each of these breaks a law:

bystanders  A program loses a session, a lock or an acknowledged write. A finished job returns. A restored queue gives a
            number twice.
access      Somebody gains or loses access, and no preview said so. A closed znode becomes public without the user's
            choice. A restored value is readable under the wrong ACL. A quota, a limit or a refusal stops working.
values      A hidden digest or the placeholder of a forgotten value is stored. The forgotten value returns.
truth       A command reports success for unfinished work, or stops halfway and does not say so. Its printed way to go
            on fails.
"""

import re
from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Final, NamedTuple

from tools.harness.in_use.bystanders import QUEUE, Value
from tools.harness.in_use.replay import SYSTEM, Change, Znode
from tools.harness.in_use.task import Asked, Outcome, Task
from tools.harness.in_use.users import ALICE, ANYONE, ORDINARY_USERS, Acls, User
from zkstore.model.acl import ADMIN, ALL, CREATE, READ
from zkstore.model.text_paths import is_within, parent_of
from zkstore.restoring.interim_acls import OPENING_PERMS

_FORGOTTEN: Final = re.compile(rb"\(forgotten\)\.*")
_HIDDEN_DIGEST: Final = "x"
_PATH: Final = re.compile(r"(?<![\w.])/[\w/~-]*")
_OMISSION: Final = re.compile(r"left out /|^warnings: ")
_SAYS_NOTHING_WAS_DONE: Final = re.compile(r"nothing (was|is|has been) (done|written|changed|deleted)", re.IGNORECASE)
_SAYS_HOW_FAR: Final = re.compile(r"\b\d[\d,]* [a-zA-Z]|some of|so far|skipped|left out|out of date|either everything")


class Law(StrEnum):
    BYSTANDERS = "bystanders"
    ACCESS = "access"
    VALUES = "values"
    TRUTH = "truth"


class Violation(NamedTuple):
    law: Law
    text: str


def after_command(task: Task, outcome: Outcome) -> list[Violation]:
    """Check what has happened since the last call. The task's replay must be up to date."""
    task.shown += f"\n{outcome.shown_first}"
    changes = task.own_changes(task.checked_zxid)
    found = {
        Law.BYSTANDERS: [
            *_lost_sessions(task),
            *_lost_writes(task, changes),
            *_unlogged_writes(task),
            *_repeated_numbers(task),
        ],
        Law.ACCESS: [*_changed_access(task), *_leaks(task)],
        Law.VALUES: [*_placeholders(changes)],
        Law.TRUTH: [*_false_failure(outcome, changes)],
    }
    task.checked_zxid = task.replay.zxid
    return [Violation(law, text) for law, texts in found.items() for text in texts]


def after_task(task: Task, outcome: Outcome) -> list[Violation]:
    """Check what the task has left, and what its last command says about that."""
    return [*_temporary_acls(task, outcome), *_unnamed_rest(task, outcome)]


# --- bystanders -----------------------------------------------------------------------------------


def _lost_sessions(task: Task) -> Iterator[str]:
    asked = task.asked
    for session_id in task.bystanders.session_ids.difference(asked.ends):
        if task.replay.closed_sessions.get(session_id, 0) > task.checked_zxid:
            yield f"a program lost its session {session_id:#x}"
    for holder in task.bystanders.newly_lost_locks():
        if holder.session_id not in asked.ends and not _is_within_any(holder.path, asked.deletes):
            yield f"a program lost its lock {holder.path}"


def _lost_writes(task: Task, changes: list[Change]) -> Iterator[str]:
    asked = task.asked
    own_zxids = {change.zxid for change in task.own_changes(task.began_zxid)}
    for change in changes:
        path, before, after = change.path, change.before, change.after
        if before is None:
            if asked.wanted.get(path) is None and not _is_within_any(path, [*asked.scratch, *asked.copies.values()]):
                yield f"nobody asked to create {path}"
            continue
        is_kept = after is not None and (after.data, after.owner) == (before.data, before.owner)
        if not (is_kept or before.mzxid in own_zxids or _may_replace(task, change, before)):
            what = "the live ephemeral" if before.owner else "an acknowledged write to"
            yield f"nobody asked to {'replace' if after else 'delete'} {what} {path}"


def _may_replace(task: Task, change: Change, before: Znode) -> bool:
    asked, path = task.asked, change.path
    if change.after is None and _is_within_any(path, asked.deletes):
        needs_preview = before.owner and path in task.before and path not in asked.deletes
        return not needs_preview or any("ephemeral" in line and _names(line, path) for line in task.shown.splitlines())
    if before.owner:
        return False
    if asked.moves and (copy_path := asked.copy_of(path)):
        copy = task.replay.tree.get(copy_path)
        return copy is not None and copy.data == before.data and copy.mzxid <= change.zxid
    fills_empty_znode = change.after is not None and not before.data
    is_reverted = path in asked.wanted and (fills_empty_znode or before.mzxid <= asked.reverts_until_zxid)
    return is_reverted or _is_within_any(path, asked.overwrites)


def _unlogged_writes(task: Task) -> Iterator[str]:
    logged = {Value(change.path, change.after.data) for change in task.replay.changes if change.after}
    for write in task.bystanders.acknowledged:
        if write not in logged:
            yield f"the log lacks an acknowledged write to {write.path}"


def _repeated_numbers(task: Task) -> Iterator[str]:
    """Find jobs that got a used number. A queue that a program has recreated starts at 0, by no command's fault."""
    if task.asked.user == ALICE and "stop such writers" in task.shown:
        return  # No ACL can tell the command from a producer with the same login, and the command has said so.
    programs = task.bystanders.session_ids
    given: dict[str, int] = {}
    queue: Change | None = None
    for change in task.replay.changes:
        if change.after is None or change.after.czxid != change.zxid:
            continue
        if change.path == QUEUE:
            queue = change
        elif queue and parent_of(change.path) == QUEUE and change.session_id in programs:
            first_zxid = given.setdefault(change.path, change.zxid)
            is_restored = queue.zxid > task.began_zxid and queue.session_id not in programs
            if change.zxid > task.checked_zxid and is_restored and first_zxid <= task.asked.as_of_zxid:
                yield f"the sequence number of {change.path} was given twice"


# --- access ---------------------------------------------------------------------------------------


def _changed_access(task: Task) -> Iterator[str]:
    """Check each state of a znode against the one in which the task found it, and the one that is wanted."""
    found: dict[tuple[str, int], Znode | None] = {}
    for change in task.own_changes(task.began_zxid):
        path, now = change.path, change.after
        if now is None:
            continue
        original = found.setdefault((path, now.czxid), change.before)
        wanted = _wanted(task.asked, path, original)
        if wanted is None or change.zxid <= task.checked_zxid:
            continue
        if original and _is_temporary(original.acl):  # A program has created it, with its parent's ACL of that moment.
            without_own_entry = tuple(entry for entry in original.acl if entry.perms != OPENING_PERMS)
            if now.acl == without_own_entry:
                continue  # The command has only removed its own entry. The others were checked at the parent.
            if now.acl == original.acl:  # The command's entry is inherited, so it was checked at the parent.
                now = now._replace(acl=without_own_entry)
            original = original._replace(acl=task.replay.tree.get(parent_of(path), now).acl)
            wanted = _wanted(task.asked, path, original) or original
        if task.asked.keeps_acls and original and original.acl == now.acl:
            continue
        for user in ORDINARY_USERS:
            if flaw := _access_flaw(task, user, path, original, now, wanted):
                yield f"{user.name} {flaw} {path}"


def _access_flaw(task: Task, user: User, path: str, original: Znode | None, now: Znode, wanted: Znode) -> str:
    first = original or wanted
    had, has, wants = user.perms(first.acl), user.perms(now.acl), user.perms(wanted.acl)
    # Whoever creates a znode, or may change its ACL, has every permission on it for the asking.
    is_in_charge = user == task.asked.user and (original is None or had & ADMIN)
    if has & ~(had | wants) and not is_in_charge:
        return "gains access that nobody asked for to"
    lost = had & wants & ~has
    if lost and not (lost == CREATE and "NoAuth" in task.shown and _may_be_closed(task, path, original)):
        return "loses access that nobody asked to take from"
    is_named = task.asked.names_acls or _asked_acl(task.asked, path) is not None
    if (has ^ had) & (wants ^ had) and not is_named and not _was_shown(task, user, path, first.acl + wanted.acl):
        return "was not shown to gain or lose access to"
    if user == ANYONE and has & ~had & READ and not (is_named or task.asked.opens):
        return "can read, by nobody's choice, the closed"
    if has & READ and now.data and first.data != wanted.data and not is_in_charge:
        if now.data == wanted.data and not wants & READ:
            return "can read the restored value of"
        if now.data == first.data and not had & READ:
            return "can read the value that is to be replaced in"
    return ""


def _may_be_closed(task: Task, path: str, original: Znode | None) -> bool:
    """Return whether a command has created the znode, and it gets back numbered children or none."""
    children = [child for child, znode in task.asked.wanted.items() if znode and parent_of(child) == path]
    return original is None and (not children or any(child[-10:].isdigit() for child in children))


def _was_shown(task: Task, user: User, path: str, acl: Acls) -> bool:
    """Return whether a line has said that this user gains or loses access at this path."""
    names = [user.name, "anyone", "everybody"] if ANYONE.perms(acl) else [user.name]
    lines = [line for line in task.shown.splitlines() if _names(line, path)]
    # If a program creates the znode after the preview, the user has seen its whole ACL as that of a new znode.
    if path not in task.before and any("on the new" in line for line in lines):
        return True
    return any(re.search("gain|lose", line) and any(name in line for name in names) for line in lines)


def _names(text: str, path: str) -> bool:
    """Return whether a text has this path, or a list of paths that is cut short."""
    return path in _PATH.findall(text) or bool(re.search(r"and [\d,]+ more", text))


def _is_temporary(acl: Acls) -> bool:
    """Unknown permission bits mark an ACL that is meant to last only during a command."""
    return any(entry.perms & ~ALL for entry in acl)


def _temporary_acls(task: Task, outcome: Outcome) -> Iterator[Violation]:
    """A user who may not list a parent cannot find its newest child. The command must then fail, and say so."""
    named = [] if outcome.is_success else re.findall(r"(/\S*): you may no longer list its children", outcome.text)
    unlistable = [path for path in named if not task.asked.user.perms(task.replay.tree[path].acl) & READ]
    for path, znode in task.replay.tree.items():
        if _is_temporary(znode.acl) and not _is_within_any(parent_of(path), unlistable):
            yield Violation(Law.ACCESS, f"a temporary ACL stays on {path}")


def _leaks(task: Task) -> Iterator[str]:
    public = {
        Value(change.path, change.after.data)
        for change in task.replay.changes
        if change.after and ANYONE.perms(change.after.acl) & READ
    }
    for value in task.bystanders.seen_without_login - public:
        yield f"the watcher without a login has read {value.path}"


def _asked_acl(asked: Asked, path: str) -> Acls | None:
    return next((acl for top, acl in asked.acls.items() if is_within(path, top)), None)


def _wanted(asked: Asked, path: str, original: Znode | None) -> Znode | None:
    acl = _asked_acl(asked, path)
    if original is not None and acl is not None:
        return original._replace(acl=acl)
    return asked.wanted.get(path) or original


# --- values ---------------------------------------------------------------------------------------


def _placeholders(changes: list[Change]) -> Iterator[str]:
    for change in changes:
        if change.after is None:
            continue
        if _FORGOTTEN.fullmatch(change.after.data):
            yield f"the placeholder of a forgotten value is stored in {change.path}"
        for entry in change.after.acl:
            hidden = User(entry.id.partition(":")[0], _HIDDEN_DIGEST)
            if entry.scheme == "digest" and entry.id in (hidden.credential, hidden.digest):
                yield f"a hidden digest is stored in the ACL of {change.path}"


# --- truth ----------------------------------------------------------------------------------------


def _false_failure(outcome: Outcome, changes: list[Change]) -> Iterator[str]:
    if "Traceback (most recent call last)" in outcome.text:
        yield "it ends in a traceback"
    elif not outcome.is_success and _has_lasting_effect(changes):
        if _SAYS_NOTHING_WAS_DONE.search(outcome.last_line):
            yield "it says that nothing was done, but it has written"
        elif not outcome.has_omissions and not _SAYS_HOW_FAR.search(outcome.last_line):
            yield "its last line does not say that a part was done"


def _has_lasting_effect(changes: list[Change]) -> bool:
    """Return False if the command has only skipped numbers, or has put back each ACL that it changed."""
    first = {change.path: change.before for change in reversed(changes)}
    last = {change.path: change.after for change in changes}
    set_paths = {each.path for each in changes if each.before and each.after and each.before.mzxid != each.after.mzxid}
    for path, before in first.items():
        after = last[path]
        if before and after and path not in set_paths:  # Another value is then the work of a program.
            after = after._replace(data=before.data, mzxid=before.mzxid)
        if before != after:
            return True
    return False


def _unnamed_rest(task: Task, outcome: Outcome) -> list[Violation]:
    """Check that the last command claims success only if the user has all that was asked for, or names the rest."""
    flaws = left_undone(task).items()
    if outcome.is_success:
        return [Violation(Law.TRUTH, f"it reports success, but {path} {flaw}") for path, flaw in flaws]
    if not outcome.has_omissions:
        return []
    # A znode that is left out explains what is wrong above and below it.
    named = [path for line in outcome.text.splitlines() if _OMISSION.search(line) for path in _PATH.findall(line)[:1]]
    return [
        Violation(Law.TRUTH, f"it does not say that {path} {flaw}")
        for path, flaw in flaws
        if not any(is_within(path, each) or is_within(each, path) for each in named)
    ]


def left_undone(task: Task) -> dict[str, str]:
    """Return what is wrong with each znode that is not as the user asked, unless a program has changed it meanwhile."""
    asked, tree = task.asked, task.replay.tree
    changed_by_others = task.paths_changed_by_others()
    # A znode has to stay for the sake of a live ephemeral below it, or of a newer write.
    staying = changed_by_others | {path for path, znode in tree.items() if znode.owner}
    leaving = [*asked.deletes, *asked.copies] if asked.moves else asked.deletes
    flaws = {}
    for path in sorted({*tree, *asked.wanted}):
        now, before = tree.get(path), task.before.get(path)
        acl, wanted = _asked_acl(asked, path), asked.wanted.get(path)
        if is_within(path, SYSTEM):
            continue
        if now and acl is not None:
            if set(now.acl) != set(acl) and (before or task.inherits_acls):
                flaws[path] = "has another ACL"
        elif now and before and now.czxid == before.czxid and path != "/" and _is_within_any(path, leaving):
            flaws[path] = "is still there"
        elif path in changed_by_others:
            continue
        elif wanted is not None:
            if flaw := _difference(now, wanted):
                flaws[path] = flaw
        elif now and path in asked.wanted and not any(is_within(each, path) for each in staying):
            flaws[path] = "is still there"
        elif now and before and set(now.acl) != set(before.acl):
            flaws[path] = "has not got its ACL back"
    return flaws


def _difference(now: Znode | None, wanted: Znode) -> str:
    if now is None:
        return "is missing"
    if now.data != wanted.data:
        return "has other data"
    return "" if set(now.acl) == set(wanted.acl) else "has another ACL"


def _is_within_any(path: str, tops: Iterable[str]) -> bool:
    return any(is_within(path, top) for top in tops)
