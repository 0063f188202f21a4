"""Shows a role, creates it, and changes its members and managers."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from zkstore.client import extensions, internals
from zkstore.control.access import rules
from zkstore.control.access.outcome import Outcome
from zkstore.control.access.rules import Role, Roles, RoleState, Step
from zkstore.control.access.stored import ROLES, RolesParent, StoredAcls
from zkstore.control.access.subtrees import missing_role
from zkstore.errors import ClientError, InvalidAclError, NoAuthError, NodeExistsError
from zkstore.model import acl as acls
from zkstore.model import roles as role_acls
from zkstore.model.acl import ROLE, Acl, Identity
from zkstore.model.identity_names import identity_text

_HISTORY: Final = (
    "a member can also read earlier values in history, from before it joined; super can erase them with"
    " `zkstore forget`"
)
_LEAVER: Final = "a leaver keeps its locks and reports until its sessions end. So stop its programs first"
_FIRST_ROLE: Final = "Apache ZooKeeper has no roles. Before you go back to it, replace each role with its members"
_PROBLEMS: Final = {
    rules.MAY_NOT_CHANGE: "only its managers and super may change it",
    rules.LAST_ADMIN: "no manager would remain, so only super may do this. Make another manager first",
}


async def show(stored: StoredAcls, name: str) -> Outcome:
    """Return a role, and those that manage it."""
    await stored.refresh()
    await _readable(stored, name)
    return Outcome(roles=_with_managers(stored, name))


async def add(stored: StoredAcls, name: str, who: Identity, is_applied: bool, *, is_manager: bool) -> Outcome:
    """Make WHO a member, a manager or both. For super, this creates a missing role."""
    await stored.refresh()
    if who.scheme == ROLE and (await stored.role(who.id)).state is RoleState.MISSING:
        raise missing_role(who.id)
    outcome = Outcome()
    if (await stored.role(name)).state is RoleState.MISSING and acls.has_super(stored.caller):
        who = rules.with_hash(who, rules.ONLY_SUPER, f"role:{name}")
        acl = rules.joined(rules.ONLY_SUPER, who, is_manager=is_manager)
        await _prepare_creation(stored, name, outcome)
        outcome.is_created = not is_applied or await _create(stored, name, acl)

    if outcome.is_created:
        outcome.changed = [f"role:{name}"]
    else:
        role = await _readable(stored, name)
        _require_manager(stored, name, role)
        member = rules.with_hash(who, role.acl, f"role:{name}")
        outcome.changed = await _change(
            stored, name, lambda acl: rules.joined(acl, member, is_manager=is_manager), who, is_applied=is_applied
        )

    if outcome.changed and who.scheme != ROLE:
        outcome.notes.append(_HISTORY)
    if outcome.changed and await _is_admin_role(stored, name):
        outcome.notes.append(f"role:{name} has all rights on /, so its members and its managers are admins")
    return outcome


async def remove(stored: StoredAcls, name: str, who: Identity, *, is_applied: bool) -> Outcome:
    """Remove a member or a manager."""
    await stored.refresh()
    role = await _readable(stored, name)
    _require_manager(stored, name, role)
    if not rules.is_named_in(role.acl, who):
        raise ClientError(f"{identity_text(who)} is not in role:{name}; `zkstore access role:{name}` shows who is")
    roles = _with_managers(stored, name)
    outcome = Outcome(await _change(stored, name, lambda acl: rules.without(acl, who), who, is_applied=is_applied))

    if who.scheme != ROLE:
        outcome.notes.append(_LEAVER)
    after = {**roles, name: Role(RoleState.READABLE, rules.without(role.acl, who))}
    if rules.ways_in(who, [name], after).manager_of:
        outcome.notes.append(f"{identity_text(who)} still manages role:{name} through another role, and could join it")
    return outcome


async def _change(
    stored: StoredAcls,
    name: str,
    edit: Callable[[tuple[Acl, ...]], tuple[Acl, ...]],
    who: Identity,
    *,
    is_applied: bool,
) -> list[str]:
    """Edit a role's ACL. Return the list for `Outcome.changed`."""
    await stored.read_roles([who.id] if who.scheme == ROLE else [])

    def decide(path: str, acl: tuple[Acl, ...], roles: Roles) -> Step:
        if not rules.may_change(acl, stored.caller):
            return Step(problem=rules.MAY_NOT_CHANGE)
        new = edit(acl)
        return rules.step_to(new, acl, stored.caller, {**roles, name: Role(RoleState.READABLE, new)})

    path = role_acls.path_of(name).decode()
    found = await stored.change(path, decide, tree=stored.server, is_written=is_applied)
    if found.unreadable:
        raise _unreadable(name)
    if problem := found.problems.get(path):
        raise ClientError(f"role:{name}: {_PROBLEMS.get(problem, problem)}")
    return [f"role:{name}"] if found.changed else []


async def _readable(stored: StoredAcls, name: str) -> Role:
    role = await stored.role(name)
    if role.state is RoleState.MISSING:
        raise missing_role(name)
    if role.state is RoleState.UNREADABLE:
        raise _unreadable(name)
    return role


def _unreadable(name: str) -> ClientError:
    return ClientError(f"role:{name}: only its members, its managers and super may read it")


def _require_manager(stored: StoredAcls, name: str, role: Role) -> None:
    if not rules.may_change(role.acl, stored.caller):
        raise ClientError(f"role:{name}: {_PROBLEMS[rules.MAY_NOT_CHANGE]}")


def _with_managers(stored: StoredAcls, name: str) -> Roles:
    others = sorted(rules.with_managers([name], stored.roles) - {name})
    return {each: stored.roles[each] for each in (name, *others)}


async def _is_admin_role(stored: StoredAcls, name: str) -> bool:
    with suppress(NoAuthError):
        acl, _ = await stored.ask(stored.server.get_acl, "/")
        return rules.rights_in(acl).get(Identity(ROLE, name)) == acls.ALL
    return False


# --- a new role ---------------------------------------------------------------------------------------


async def _prepare_creation(stored: StoredAcls, name: str, outcome: Outcome) -> None:
    """Check that the role may be created. Add to `outcome` the ACLs that it will open."""
    parent = await stored.roles_parent()
    if parent is RolesParent.FOREIGN:
        raise ClientError(
            f"{ROLES} was not made by this command, so the roles in it do not count. Find out who made it. If"
            " nobody needs it, delete it with all below it"
        )
    if parent is RolesParent.MISSING or not await stored.ask(stored.server.children, ROLES):
        if not await stored.ask(extensions.has_mirrors, internals.sender_of(stored.server)):
            raise ClientError("these servers are like Apache ZooKeeper, which has no roles; grant each by name")
        outcome.notes.append(_FIRST_ROLE)

    found = await stored.walk("/", tree=stored.server)
    naming = {acl for acl in set(found.acls.values()) if name in role_acls.named_in(acl)}
    outcome.named_by = sorted(path for path, acl in found.acls.items() if acl in naming)


async def _create(stored: StoredAcls, name: str, acl: tuple[Acl, ...]) -> bool:
    """Create the role. Return False if somebody else has been quicker."""
    path = role_acls.path_of(name).decode()

    async def create() -> None:
        # One txn makes both. Otherwise somebody could replace the empty parent, where /zookeeper is open.
        transaction = stored.server.transaction()
        await stored.server.sync()
        if await stored.roles_parent() is RolesParent.MISSING:
            transaction.create(ROLES, acl=role_acls.ROLES_ACL)
        await stored.write(transaction.create(path, acl=acl).commit())

    try:
        with suppress(NodeExistsError):  # That may be the work of an earlier try, whose reply was lost.
            await stored.ask(create)
    except InvalidAclError:
        raise ClientError(
            f"role:{name}: {rules.INVALID}. Or they follow Apache ZooKeeper, which has no roles; grant each by name"
        ) from None
    await stored.refresh()
    role = await stored.role(name)
    if role.state is RoleState.MISSING:
        raise ClientError(f"somebody has changed {ROLES} meanwhile; run this again")
    return role.acl == acl
