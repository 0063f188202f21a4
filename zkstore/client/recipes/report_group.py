"""Keeps a target's report in its group. A target or a push may create that group, but neither guesses an ACL."""

from contextlib import suppress
from functools import partial
from typing import Final, override

from zkstore.client import new_acls
from zkstore.client.acls import CREATOR_ACL
from zkstore.client.operations import Operations
from zkstore.client.recipes.protected import RecipeClient, retry
from zkstore.client.recipes.registration import Registration
from zkstore.client.session_lease import SessionLease
from zkstore.deploy.formats import group_acls, trials
from zkstore.errors import InvalidAclError, NoAuthError, NodeExistsError, NoNodeError
from zkstore.model.acl import CREATE, OPEN_ACL, READ, READ_ACL, WRITE, Acl, is_hidden
from zkstore.model.public import is_public, public_perms
from zkstore.model.text_paths import child_of, parent_of

_PREFIX: Final = "member_"
_OWN: Final = CREATOR_ACL + READ_ACL  # A follower does not know the login of the push.


class MissingGroupError(NoAuthError, code=NoAuthError.code, name=NoAuthError.name):
    """A target may not create its group, or should not."""

    def __init__(self, group: str) -> None:
        advice = "the next push with --report creates it, or create it yourself with the rights `rc` for its hosts"
        reason = f"it is missing, and its parent's ACL does not fit; {advice}"
        super().__init__(group, reason=reason)


class ReportZnode(Registration):
    """The report of a target of `group`, which follows the path `followed`. Entering raises RequestError.

    `ends_with_client` says that the client closes after the block, which removes a report that it may not delete.
    """

    def __init__(self, client: RecipeClient, group: str, followed: str, data: bytes, *, ends_with_client: bool) -> None:
        super().__init__(client, child_of(group, _PREFIX), data, sequential=True)
        self._group = group
        self._followed = followed
        self._ends_with_client = ends_with_client

    @override
    async def _leave(self, lease: SessionLease) -> None:
        try:
            await super()._leave(lease)
        except NoAuthError:  # Hosts usually have only `cr` on their group.
            if not self._ends_with_client:
                raise

    @override
    async def _create(self, lease: SessionLease, data: bytes, *, replaces: bool = False) -> None:
        """Choose the ACL anew each time, since the group may have other readers than in the last session."""
        create = partial(super()._create, lease, data, replaces=replaces)
        await self._make_parent(lease.client)
        of_group = await new_acls.acl_of(lease.client, self._group)
        for acl in _report_acls(of_group):
            self._acl = acl
            with suppress(InvalidAclError):  # The target has no login, or may not use a scheme of the group's ACL.
                return await create()
        self._acl = OPEN_ACL  # With inheritAcl, a server replaces it by the group's.
        try:
            return await create()
        finally:  # The znode may exist although the reply was lost.
            if self._owner and not public_perms(of_group) & (WRITE | CREATE):
                await retry(partial(_protect, lease.client, self._path))

    @override
    async def _make_parent(self, ops: Operations) -> None:
        """Create the group by the rules for groups.

        A plain registration would bring back a deleted group, and even the chroot, with the report's own ACL.
        """
        await _make_group(ops, self._group, self._followed)


def _report_acls(of_group: tuple[Acl, ...]) -> list[tuple[Acl, ...]]:
    """Return the ACLs that keep a report as closed as its group, the best first. Hidden digests cannot be copied."""
    if any(map(is_hidden, of_group)):
        return []
    readers = (entry._replace(perms=READ) for entry in of_group if entry.perms & READ)
    shared = (entry._replace(perms=entry.perms | WRITE) if entry.perms & CREATE else entry for entry in of_group)
    return [(*CREATOR_ACL, *readers), tuple(shared)]


async def _protect(client: Operations, report: str) -> None:
    """Keep strangers from writing a report, if the target has a login. It may lack the right to replace the znode."""
    with suppress(InvalidAclError, NoNodeError):
        if public_perms(await new_acls.acl_of(client, report)) & WRITE:
            await client.set_acl(report, _OWN)


async def _make_group(client: Operations, group: str, followed: str) -> None:
    """Create a missing group and its parents with their parent's ACL, but no chroot. Raises RequestError."""
    try:
        while missing := await new_acls.missing_parents(client, child_of(group, _PREFIX)):
            acl = await new_acls.acl_below(client, parent_of(missing[0]))
            if group_acls.admits_strangers(acl) and await _needs_closed_group(client, followed):
                raise MissingGroupError(group)
            with suppress(NodeExistsError):  # Another follower was quicker, perhaps only with a parent.
                await _create(client, dict.fromkeys(missing, acl))
    except new_acls.MissingChrootError as error:
        raise NoNodeError(group, reason=str(error)) from None
    except new_acls.AclNeededError, NoAuthError, InvalidAclError:
        raise MissingGroupError(group) from None


async def _needs_closed_group(client: Operations, followed: str) -> bool:
    """Return whether strangers must be kept out of the group of a target that follows this path.

    A missing path may get any ACL, so it counts as closed if the target has a login.
    """
    nearest = await _nearest_existing(client, followed)
    acl = await new_acls.acl_of(client, nearest)
    has_login = any(each.scheme != "ip" for each in await client._identities() or ())
    if not has_login and is_public(acl):  # The target is a stranger itself, and could report in no other group.
        return False
    return group_acls.is_closed(acl) or (nearest != followed and has_login)


async def make_for_push(client: Operations, group: str, path: str) -> bool:
    """Create what is missing of a group and its `trials`. Return whether the group itself was missing.

    Raises RequestError, and AclNeededError if an ACL that it needs is hidden.
    """
    place = trials.place_of(group)
    while not await new_acls.exists(client, place):
        missing = await new_acls.missing_parents(client, place)
        with suppress(NodeExistsError):  # A follower or another push was quicker.
            await _create(client, await _acls_for_push(client, group, missing, await _nearest_existing(client, path)))
            return bool(missing)
    return False


async def _acls_for_push(client: Operations, group: str, missing: list[str], path: str) -> dict[str, tuple[Acl, ...]]:
    """Return the ACL of each znode to create: the `missing` ones down to the group, and `trials`."""
    place = trials.place_of(group)
    of_existing_group = () if missing else await new_acls.acl_of(client, group)
    is_open_group = not missing and group_acls.admits_strangers(of_existing_group)
    if is_open_group or not group_acls.is_closed(await new_acls.acl_of(client, path)):
        created = [*missing, place]
        return dict.fromkeys(created, await new_acls.acl_below(client, parent_of(created[0])))
    of_path = await new_acls.acl_below(client, path)
    acls = dict.fromkeys([*missing, place], group_acls.of_trials(of_path, of_existing_group))
    if missing:
        acls[group] = group_acls.of_group(of_path)
    return acls


async def _nearest_existing(client: Operations, path: str) -> str:
    while path != "/" and not await new_acls.exists(client, path):
        path = parent_of(path)
    return path


async def _create(client: Operations, acls: dict[str, tuple[Acl, ...]]) -> None:
    transaction = client.transaction()
    for path, acl in acls.items():
        transaction.create(path, acl=acl)
    await transaction.commit()
