"""Keeps a member's report in its group. Both get no more access than their parents give."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, override

from zkstore.client import new_acls
from zkstore.client.acls import CREATOR_ACL
from zkstore.client.chroot import child_of, parent_of
from zkstore.client.operations import Operations
from zkstore.client.parents import acl_of_parents
from zkstore.client.recipes.protected import RecipeClient, in_any_session, retry
from zkstore.client.recipes.registration import Registration
from zkstore.errors import InvalidAclError, NoAuthError, NodeExistsError, NoNodeError
from zkstore.model.acl import CREATE, OPEN_ACL, READ, READ_ACL, WRITE, Acl, is_hidden
from zkstore.model.public import public_perms

_PREFIX: Final = "member_"
_OWN: Final = CREATOR_ACL + READ_ACL  # A follower does not know the login of the push.


async def join(client: RecipeClient, group: str, data: bytes, keep: Callable[[Registration], Awaitable[None]]) -> None:
    """Be a member of `group` while `keep` runs. Raises RequestError."""

    async def acl_of(path: str) -> tuple[Acl, ...]:
        return await in_any_session(client, lambda ops: retry(lambda: new_acls.acl_of(ops, path)))

    await in_any_session(client, lambda ops: retry(lambda: make_group(ops, group)))
    of_group = await acl_of(group)
    for acl in _report_acls(of_group):
        with suppress(InvalidAclError):  # The follower has no login, or may not use a scheme of the group's ACL.
            async with _Member(client, child_of(group, _PREFIX), data, sequential=True, acl=acl) as member:
                if public_perms(of_group) & (WRITE | CREATE) or not public_perms(await acl_of(member.path)) & WRITE:
                    return await keep(member)
    async with _Member(client, child_of(group, _PREFIX), data, sequential=True) as member:
        return await keep(member)


def _report_acls(of_group: tuple[Acl, ...]) -> list[tuple[Acl, ...]]:
    """Return the ACLs to try for a report, the best first."""
    guesses = [OPEN_ACL, _OWN]  # With inheritAcl, a server replaces the open ACL by the group's.
    if any(map(is_hidden, of_group)):
        return guesses
    readers = (entry._replace(perms=READ) for entry in of_group if entry.perms & READ)
    shared = (entry._replace(perms=entry.perms | WRITE) if entry.perms & CREATE else entry for entry in of_group)
    return [(*CREATOR_ACL, *readers), tuple(shared), *guesses]


async def make_group(client: Operations, group: str) -> None:
    """Create a missing group and its parents, but no chroot. Raises RequestError."""
    try:
        while missing := await new_acls.missing_parents(client, child_of(group, _PREFIX)):
            with suppress(NodeExistsError):  # Another follower was quicker, perhaps only with a parent.
                await _create_group(client, missing)
    except new_acls.MissingChrootError as error:
        raise NoNodeError(group, reason=str(error)) from None
    except new_acls.AclNeededError, NoAuthError, InvalidAclError:
        raise NoAuthError(
            group,
            reason="it is missing, and this follower cannot create it with its parent's ACL. Create it with `zkstore"
            " shell create` and an ACL that lets the followers read and create, and the push read",
        ) from None


async def _create_group(client: Operations, paths: list[str]) -> None:
    parent = parent_of(paths[0])
    if public_perms(await new_acls.acl_of(client, parent)) & (READ | CREATE) == READ | CREATE:
        with suppress(InvalidAclError):  # Without a login, nothing sets this follower apart from other clients.
            return await _create(client, dict.fromkeys(paths, acl_of_parents(_OWN)) | {paths[-1]: _OWN})
    return await _create(client, dict.fromkeys(paths, await new_acls.acl_below(client, parent)))


async def _create(client: Operations, acls: dict[str, tuple[Acl, ...]]) -> None:
    transaction = client.transaction()
    for path, acl in acls.items():
        transaction.create(path, acl=acl)
    await transaction.commit()


class _Member(Registration):
    """A report. A plain member would bring back a deleted group, and even the chroot, with the report's own ACL."""

    @override
    async def _make_parent(self, ops: Operations) -> None:
        await make_group(ops, parent_of(self._requested_path))
