"""Shows, grants and revokes access at and below a path. A repeat finishes a change that was interrupted."""

from collections.abc import Callable, Mapping
from typing import Final

from zkstore.client import internals, new_acls
from zkstore.common.abridging import first_few
from zkstore.control.access import marks, names, rules
from zkstore.control.access.grants import Grant
from zkstore.control.access.outcome import Outcome
from zkstore.control.access.rules import ANYBODY, Revoke, RoleState
from zkstore.control.access.stored import Findings, StoredAcls
from zkstore.errors import ClientError, NoAuthError
from zkstore.model import acl as acls
from zkstore.model import acl_marks
from zkstore.model import roles as role_acls
from zkstore.model.acl import ROLE, Acl, Identity
from zkstore.model.identity_names import identity_text
from zkstore.model.paths import is_reserved
from zkstore.model.text_paths import ancestors
from zkstore.restoring.logins import Rights
from zkstore.restoring.recursive import is_internal

_MAY_NOT_READ: Final = "you may not read its ACL"
_MAY_NOT_LIST: Final = "you may not list its children"
_ROUNDS_MAX: Final = 4


async def show(stored: StoredAcls, top: str) -> Outcome:
    """Return who may do what. Raises NoNodeError."""
    found = await stored.walk(top, is_wanted=_is_for_users(stored))
    problems = [f"{top}: {_MAY_NOT_READ}"] if top in found.unreadable else []
    outcome = Outcome(problems=problems, znodes=found, roles=_roles_of(stored, found))
    await _note_admins(stored, outcome)
    return outcome


async def _note_admins(stored: StoredAcls, outcome: Outcome) -> list[Identity]:
    """Name the admins, who pass the ACLs below /, and return them."""
    try:
        root_acl, _ = await stored.ask(stored.server.get_acl, "/")
    except NoAuthError:
        outcome.notes.append("you may not read the ACL of /. Its admins can read every znode")
        return []
    admins = rules.admins_of(root_acl)
    if admins:
        outcome.notes.append(f"the admins of / can read every znode: {', '.join(map(identity_text, admins))}")
    return admins


async def grant(stored: StoredAcls, top: str, entry: Acl, *, is_applied: bool) -> Outcome:
    """Set an entry on `top`, and on the znodes below it that have the same ACL."""
    acl = await _acl_to_change(stored, top)
    if not rules.may_change(acl, stored.caller):
        raise ClientError(f"{top}: {rules.MAY_NOT_CHANGE}")
    who = rules.with_hash(Identity(entry.scheme, entry.id), acl, top)
    if who.scheme == ROLE and (await stored.role(who.id)).state is RoleState.MISSING:
        raise missing_role(who.id)
    unfinished = await _unfinished_above(stored, top)
    wanted = Grant(top, acl, Acl(entry.perms, *who), stored.caller, unfinished)
    is_wanted = _may_get_grant(stored, top)
    _refuse_lockout(stored, top, acl, wanted.entry)

    plan = await stored.walk(top, wanted.step, is_wanted=is_wanted, roles=role_acls.named_in([entry]))
    if top in plan.skipped or top in plan.unreadable:
        raise ClientError(f"{top}: {rules.CHANGED_MEANWHILE}")
    if problems := _problems(plan.problems | dict.fromkeys(plan.unlisted, _MAY_NOT_LIST)):
        raise ClientError(problems[0])

    had = rules.perms_of(who, acl)
    lost = had & ~entry.perms
    marked = Findings()
    if lost:
        before = await stored.walk(top, is_wanted=is_wanted)
        needed = marks.needed(who, dict.fromkeys(plan.changed, lost), before.acls, before.czxids, unfinished)
        marked = await _mark_protected(stored, top, needed, is_applied=is_applied)
        if marked.problems:
            return Outcome(problems=_problems(marked.problems))

    outcome = Outcome(sorted(plan.changed), plan.skipped | dict.fromkeys(plan.unreadable, _MAY_NOT_READ))
    if is_applied and plan.changed:
        outcome = await _apply_grant(stored, wanted, is_wanted)

    is_root = internals.chroot_of(stored.client).to_server(top) == b"/"
    outcome.marked = sorted(marked.changed)
    if lost:
        outcome.notes.append(
            f"{identity_text(who)} had {acls.perm_letters(had)} on {top}, and loses {acls.perm_letters(lost)}"
        )
    public = rules.perms_of(ANYBODY, acl)
    if who != ANYBODY and public and not (is_root and public == acls.READ):  # Clients need to read /.
        outcome.notes.append(f"world:anyone admits everybody to {top}, until you revoke that")
    if entry.perms == acls.ALL and is_root:
        outcome.notes.append("all rights on / make an admin. For a role, that goes for its members and its managers")
    return outcome


async def _unfinished_above(stored: StoredAcls, top: str) -> set[Acl]:
    """Return the marks of the unfinished grants on the ancestors of `top`, as far as the caller may read them."""
    above = ancestors(internals.chroot_of(stored.client).to_server(top).decode())
    found = await stored.ask(new_acls.acls_of, stored.server, above)
    return {entry for acl in found.values() for entry in acl if acl_marks.is_of_grant(entry)}


def _refuse_lockout(stored: StoredAcls, top: str, acl: tuple[Acl, ...], entry: Acl) -> None:
    """Without READ, the caller could not list the znodes to take the grant back."""
    own = Rights(stored.caller)
    if own.allow(acl, acls.READ) and not own.allow(rules.with_entry(acl, entry), acls.READ):
        raise ClientError(
            f"{top}: a grant replaces all letters of {identity_text((entry.scheme, entry.id))}, and you could no longer"
            " read it. Name the letters that stay too, such as cdrwa"
        )


async def _apply_grant(stored: StoredAcls, wanted: Grant, is_wanted: Callable[[str], bool]) -> Outcome:
    """Write each znode after its children. Until then, its ACL tells a repeat which znodes are still to do."""
    top, roles = wanted.top, role_acls.named_in([wanted.entry])
    await stored.read_roles(roles)
    changed = set[str]()

    async def write(paths: list[str]) -> dict[str, str]:
        found = await stored.change_from_below(top, paths, wanted.step, is_written=True)
        changed.update(found.changed)
        wanted.done.update(found.acls)
        return found.problems | dict.fromkeys(found.unreadable, rules.CHANGED_MEANWHILE)

    below = sorted(wanted.planned - {top})
    # One leaf goes before the mark, so that an entry that the servers refuse leaves nothing behind.
    problems = await write(below[-1:])
    if not problems and below:
        marked = await stored.change(top, wanted.mark_unfinished, tree=stored.client, is_written=True)
        problems = marked.problems or await write(below[:-1])
    if not problems:
        # A child that was created meanwhile may have inherited the old ACL. Once `top` is written, no repeat finds it.
        late = await stored.walk(
            top, wanted.step, is_written=lambda path: path != top, is_wanted=is_wanted, roles=roles
        )
        changed |= late.changed - {top}
        problems = late.problems
    if problems:
        unfinished = f"{top} has not got the grant, so that a repeat can finish it"
        return Outcome(sorted(changed), problems=[*_problems(problems), unfinished])
    if problems := await write([top]):
        return Outcome(sorted(changed), problems=_problems(problems))

    def is_new(path: str) -> bool:
        return path not in late.acls and is_wanted(path)

    last = await stored.walk(top, wanted.step, is_written=lambda _: True, is_wanted=is_new, roles=roles)
    changed |= last.changed
    unreadable = late.unreadable | last.unreadable
    skipped = late.skipped | last.skipped | dict.fromkeys(unreadable - changed, _MAY_NOT_READ)
    outcome = Outcome(sorted(changed), skipped, _problems(last.problems))
    if (unreadable | late.unlisted | last.unlisted) & changed:
        outcome.notes.append("you may no longer read all these znodes, so their newest children were not checked")
    return outcome


async def revoke(stored: StoredAcls, top: str, who: Identity, *, is_applied: bool) -> Outcome:
    """Remove WHO from the ACL of every znode at and below `top`, and check that no role admits it there."""
    acl = await _acl_to_change(stored, top)
    await stored.read_roles(role_acls.named_in(acl))
    wanted = Revoke(who, stored.caller)
    if wanted.step(top, acl, stored.roles).problem == rules.LAST_ADMIN:
        raise ClientError(f"{top}: {rules.LAST_ADMIN}")

    before = await stored.walk(top, is_wanted=_is_for_users(stored))
    letters = {acl: rules.perms_of(who, acl) for acl in set(before.acls.values())}
    losses = {path: letters[acl] for path, acl in before.acls.items()}
    needed = marks.needed(who, losses, before.acls, before.czxids, await _unfinished_above(stored, top))
    marked = await _mark_protected(stored, top, needed, is_applied=is_applied)

    # A walk that has changed something may have missed a new child. Only one without a change proves the result.
    changed = set[str]()
    problems = dict(marked.problems)
    for _ in range(_ROUNDS_MAX):
        found = await stored.walk(top, wanted.step, is_written=lambda _: is_applied, is_wanted=_is_for_users(stored))
        changed |= found.changed
        problems |= found.problems
        if not (is_applied and found.changed):
            break
    else:
        problems[min(found.changed)] = f"new ACLs keep naming {identity_text(who)}; stop the program that sets them"
    problems |= dict.fromkeys(found.unreadable, f"{_MAY_NOT_READ}, so it was not checked; ask super")
    problems |= dict.fromkeys(found.unlisted, f"{_MAY_NOT_LIST}, so they were not checked; ask super")

    outcome = Outcome(sorted(changed), problems=_problems(problems), znodes=found, roles=_roles_of(stored, found))
    outcome.marked = sorted(marked.changed)
    _judge_what_remains(outcome, who)
    if internals.chroot_of(stored.client).to_server(top) != b"/":
        await _judge_admins(stored, outcome, who)
    if who.scheme == ROLE and not changed and (await stored.role(who.id)).state is RoleState.MISSING:
        outcome.problems.append(f"there is no role:{who.id}; check its name")
    if not changed and (reason := names.misspelling_of(who)):
        outcome.problems.append(reason)
    return outcome


async def _mark_protected(stored: StoredAcls, top: str, wanted: Mapping[str, Acl], *, is_applied: bool) -> Findings:
    """Give each of these znodes its mark. This must come first, since afterwards nothing shows which need one."""

    def add_mark(path: str, acl: tuple[Acl, ...], roles: rules.Roles) -> rules.Step:
        return rules.step_to(rules.with_entry(acl, wanted[path]), acl, stored.caller, roles)

    return await stored.change_from_below(top, wanted, add_mark, is_written=is_applied)


async def _judge_admins(stored: StoredAcls, outcome: Outcome, who: Identity) -> None:
    name = identity_text(who)
    admins = await _note_admins(stored, outcome)
    if any(names.is_named_by(Acl(acls.ADMIN, *admin), who) for admin in admins):
        outcome.problems.append(f"{name} is an admin of /, and so can read every znode; ask super to revoke it on /")
    admin_roles = [admin.id for admin in admins if admin.scheme == ROLE]
    await stored.read_roles(admin_roles)
    ways = rules.ways_in(who, admin_roles, stored.roles)
    outcome.problems += [
        f"{name} is in role:{role} or manages it, and that role is an admin of /; revoke it there"
        for role in (*ways.member_of, *ways.manager_of)
    ]
    outcome.notes += [f"you may not read role:{role}; ask a member whether {name} is in it" for role in ways.unknown]


def _judge_what_remains(outcome: Outcome, who: Identity) -> None:
    name = identity_text(who)
    remaining = set(outcome.znodes.acls.values())
    ways = rules.ways_in(who, {role for acl in remaining for role in role_acls.named_in(acl)}, outcome.roles)
    outcome.problems += [f"role:{role} still admits {name}; revoke it there" for role in ways.member_of]
    outcome.problems += [f"{name} still manages role:{role}, and could join it" for role in ways.manager_of]
    outcome.problems += [f"you may not read role:{role}, which may admit {name}; ask a member" for role in ways.unknown]
    outcome.notes += [
        f"you may not read role:{role}, whose members could let {name} in again" for role in ways.unknown_managers
    ]

    open_acls = {acl for acl in remaining if rules.rights_in(acl).get(ANYBODY)}
    if paths := [path for path, acl in outcome.znodes.acls.items() if acl in open_acls]:
        outcome.notes.append(f"world:anyone still admits everybody, and so {name}, to {first_few(sorted(paths), 1)}")


def missing_role(name: str) -> ClientError:
    """Return the error for a role that does not exist."""
    return ClientError(f"there is no role:{name}; check its name. Super creates a role by granting it to somebody")


async def _acl_to_change(stored: StoredAcls, top: str) -> tuple[Acl, ...]:
    if is_internal(stored.client, top):
        raise ClientError(f"{top} belongs to the servers, and must keep its ACL. Name a role as role:NAME")
    await stored.refresh()
    try:
        acl, _ = await stored.ask(stored.client.get_acl, top)
    except NoAuthError:
        raise ClientError(f"{top}: {_MAY_NOT_READ}") from None
    return acl


def _is_for_users(stored: StoredAcls) -> Callable[[str], bool]:
    return lambda path: not is_internal(stored.client, path)


def _may_get_grant(stored: StoredAcls, top: str) -> Callable[[str], bool]:
    """A grant on / stops at /zookeeper, whose ACLs decide who may change the ensemble's members and the quotas."""
    chroot = internals.chroot_of(stored.client)
    if is_reserved(chroot.to_server(top)):
        return _is_for_users(stored)
    return lambda path: not is_reserved(chroot.to_server(path))


def _roles_of(stored: StoredAcls, found: Findings) -> rules.Roles:
    named = {name for acl in set(found.acls.values()) for name in role_acls.named_in(acl)}
    return {name: stored.roles[name] for name in sorted(rules.with_managers(named, stored.roles))}


def _problems(reasons: dict[str, str]) -> list[str]:
    return [f"{path}: {reason}" for path, reason in sorted(reasons.items())]
