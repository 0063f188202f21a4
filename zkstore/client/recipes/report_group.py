"""Keeps a target's report in its group. Both get no more access than their parents give."""

from contextlib import suppress
from functools import partial
from typing import Final, override

from zkstore.client import new_acls
from zkstore.client.acls import CREATOR_ACL
from zkstore.client.operations import Operations
from zkstore.client.parents import acl_of_parents
from zkstore.client.recipes.protected import RecipeClient, retry
from zkstore.client.recipes.registration import Registration
from zkstore.client.session_lease import SessionLease
from zkstore.errors import InvalidAclError, NoAuthError, NodeExistsError, NoNodeError
from zkstore.model.acl import CREATE, DELETE, OPEN_ACL, READ, READ_ACL, WRITE, Acl, is_hidden
from zkstore.model.public import public_perms
from zkstore.model.text_paths import child_of, parent_of

_PREFIX: Final = "member_"
_OWN: Final = CREATOR_ACL + READ_ACL  # A follower does not know the login of the push.


class ReportZnode(Registration):
    """The report of a target of `group`, which follows the path `followed`. Entering raises RequestError."""

    def __init__(self, client: RecipeClient, group: str, followed: str, data: bytes) -> None:
        super().__init__(client, child_of(group, _PREFIX), data, sequential=True)
        self._group = group
        self._followed = followed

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
        """A plain registration would bring back a deleted group, and even the chroot, with the report's own ACL."""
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
    """Create a missing group and its parents, but no chroot. Raises RequestError."""
    try:
        while missing := await new_acls.missing_parents(client, child_of(group, _PREFIX)):
            with suppress(NodeExistsError):  # Another follower was quicker, perhaps only with a parent.
                await _create_group(client, missing, followed)
    except new_acls.MissingChrootError as error:
        raise NoNodeError(group, reason=str(error)) from None
    except new_acls.AclNeededError, NoAuthError, InvalidAclError:
        raise NoAuthError(
            group,
            reason="it is missing, and this follower cannot create it with its parent's ACL. Create it with `zkstore"
            " shell create` and an ACL that lets the followers read and create, and the push read",
        ) from None


async def _create_group(client: Operations, paths: list[str], followed: str) -> None:
    parent = parent_of(paths[0])
    if public_perms(await new_acls.acl_of(client, parent)) & (READ | CREATE) == READ | CREATE:
        for acl in (_OWN + await _entries_for_users_of(client, followed), _OWN):
            with suppress(InvalidAclError):  # Without a login, nothing sets this follower apart from other clients.
                return await _create(client, dict.fromkeys(paths, acl_of_parents(_OWN)) | {paths[-1]: acl})
    return await _create(client, dict.fromkeys(paths, await new_acls.acl_below(client, parent)))


async def _entries_for_users_of(client: Operations, followed: str) -> tuple[Acl, ...]:
    """Return the entries that admit the other hosts and the pushers: the logins that may read or write `followed`.

    The right `a` shows the others' digests, so a pusher gets it only if it has it there.
    """
    acl = (await new_acls.acls_of(client, [followed])).get(followed, ())
    logins = [entry for entry in acl if entry.scheme not in ("world", "ip") and not is_hidden(entry)]
    return tuple(
        entry._replace(perms=entry.perms | CREATE | DELETE if entry.perms & WRITE else READ | CREATE)
        for entry in logins
        if entry.perms & READ
    )


async def _create(client: Operations, acls: dict[str, tuple[Acl, ...]]) -> None:
    transaction = client.transaction()
    for path, acl in acls.items():
        transaction.create(path, acl=acl)
    await transaction.commit()
