"""Keeps a setting from putting a new secret into a znode that the public may read."""

import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

from zkstore.client import new_acls
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.recipes.protected import RecipeClient, in_any_session, retry
from zkstore.errors import (
    BadVersionError,
    InvalidSettingError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.public import is_public
from zkstore.model.text_paths import parent_of

_log = logging.getLogger("zkstore.client.recipes.setting")


class SettingClient(RecipeClient, Protocol):
    """The part of `Client` that a setting needs."""

    async def _has_login(self) -> bool: ...


class SecretGuard:
    """Judges the writes of one setting. `acl` is the one that the user has given to it or to its client, if any."""

    def __init__(self, client: SettingClient, path: str, acl: tuple[Acl, ...] | None) -> None:
        self._client = client
        self._path = path
        self._acl = acl
        self._has_warned = False

    async def check(self, *, is_new: bool) -> None:
        """Before a write that has a secret: raise InvalidSettingError if that would publish it against the user's will.

        A secret that is stored already, or that the user may want in public, only gets one warning.
        """
        if is_new and await self._expects_privacy():
            if await self._ask(self._would_be_public):
                raise InvalidSettingError(
                    f"the new value of {self._path} has a secret, and everybody could read it there, so it was not"
                    " stored; if the znode exists, give it a private ACL with `set_acl`, and otherwise pass"
                    " `acl=CREATOR_ACL`. To publish the secret, pass `acl=OPEN_ACL`"
                )
        elif not self._has_warned and await self._ask(self._looks_public):
            self._has_warned = True
            _log.warning(
                "storing a secret as plain text in %s, which everybody may read; give that znode a private ACL, or"
                " give the field a default and `exclude=True`",
                self._path,
            )

    async def _expects_privacy(self) -> bool:
        return await self._client._has_login() if self._acl is None else not is_public(self._acl)

    async def _ask(self, question: Callable[[Operations], Awaitable[bool]]) -> bool:
        return await in_any_session(self._client, lambda ops: retry(lambda: question(ops), waits_for_room=False))

    async def _looks_public(self, ops: Operations) -> bool:
        found = await _is_public(ops, self._path)
        return is_public(self._acl or OPEN_ACL) if found is None else found

    async def _would_be_public(self, ops: Operations) -> bool:
        if self._acl is not None:  # The server replaces only the open ACL, and this one is private.
            return await self._looks_public(ops)
        without_chroot = Operations(ops._sender, Chroot(""), ops._watches)
        return await _is_public_once_created(without_chroot, ops._chroot.to_server(self._path).decode())


async def _is_public_once_created(ops: Operations, path: str) -> bool:
    """Return whether a znode is public, or would be if it and its missing parents were created with the open ACL.

    Below a closed znode, that depends on zkstore.inheritAcl, which no request reveals. So this creates the topmost
    missing znode without data, and deletes it again if it turns out public.
    """
    while True:
        nearest, missing = path, None
        while (found := await _is_public(ops, nearest)) is None:
            nearest, missing = parent_of(nearest), nearest
        if found or missing is None:
            return found
        with suppress(NodeExistsError, NoNodeError):  # Another client was quicker, so look again.
            await ops.create(missing, acl=OPEN_ACL)
            if (found := await _is_public(ops, missing)) is None:
                continue
            if found:
                with suppress(BadVersionError, NoAuthError, NoNodeError, NotEmptyError):
                    await ops.delete(missing, version=0)
            return found


async def _is_public(ops: Operations, path: str) -> bool | None:
    """Return whether a znode is public, or None if it is missing."""
    try:
        return is_public(await new_acls.acl_of(ops, path))
    except NoNodeError:
        return None
