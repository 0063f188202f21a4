"""The HTTP port of one server: it listens at once, and answers once the server serves or takes long to do so.

The code behind the port is as large as the rest of the server, and would delay each start by a fifth of a second. So a
thread loads it once clients are served, or once a caller has waited for long. Until then the system queues callers.
"""

from __future__ import annotations

import logging
import shlex
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final

import trio

from zkstore.configuration.config import Config
from zkstore.net.listeners import Encryption, Listener, listen
from zkstore.net.local_sockets import is_loopback
from zkstore.server import addresses_file
from zkstore.server.access import owner_token
from zkstore.server.service import Service

logger = logging.getLogger(__name__)

_ANSWERS: Final = "zkstore.admin.http_answers"
_RECOVERS_S: Final = 0.5
"""If recovery takes longer than this, callers are told that the server is recovering."""

_INVITATION: Final = "to see and change everything in a browser on this machine, open"

_HOSTS: Final = Path("/etc/hosts")

_READY_S: Final = 0.05
"""The time that the server gets to announce that it serves."""

Show = Callable[[str], bool]
"""Puts a line with the owner's link on a terminal, and returns whether there is one."""


def shows_nothing(_: str) -> bool:
    """The `Show` of a server inside another program."""
    return False


@asynccontextmanager
async def opened(config: Config, show: Show = shows_nothing) -> AsyncIterator[Callable[[Service], None]]:
    """Keep the port open within the context. Call what it yields once the server exists. Raises ConfigError.

    If the port cannot be opened, the log says so, and the server does without.
    """
    listeners = _listen(config)
    async with _answering(config, listeners) as tell_of:

        def introduce(service: Service) -> None:
            addresses_file.write(config.data_dir, service.ports, config.ensemble)
            _invite_owner(config, listeners, service.token, show)
            tell_of(service)

        yield introduce


def _invite_owner(config: Config, listeners: list[Listener], token: str, show: Show) -> None:
    """The link never goes through `logging`: a log has more readers than the data directory."""
    links = (owner_token.link(*each.address, token, is_secure=config.admin_force_https) for each in listeners)
    link = next(filter(None, links), "")
    owner_token.leave(config.data_dir, token, link)
    if link and not show(f"{_INVITATION} {link}"):
        place = shlex.quote(str(config.data_dir.absolute()))
        logger.info("%s the link that `zkstore link --data-dir %s` prints", _INVITATION, place)


@asynccontextmanager
async def _answering(config: Config, listeners: list[Listener]) -> AsyncIterator[Callable[[Service], None]]:
    if config.admin_speaks_tls:  # they may be wrong, and the start has to report that
        try:
            async with import_module(_ANSWERS).opened(config, listeners) as tell_of:
                yield tell_of
        finally:
            _close(listeners)
        return
    if not listeners:
        yield lambda _: None
        return
    door = _Door(config, listeners)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(door.run)
        yield door.tell_of
        nursery.cancel_scope.cancel()


class _Door:
    """A port that listens already, while the code that answers there has yet to be loaded."""

    def __init__(self, config: Config, listeners: list[Listener]) -> None:
        self._config = config
        self._listeners = listeners
        self._service: Service | None = None
        self._is_known = trio.Event()

    def tell_of(self, service: Service) -> None:
        """Take the server, which has recovered."""
        self._service = service
        self._is_known.set()

    async def run(self) -> None:
        """Load the code when it is needed, then answer until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_after, self._serves, nursery.cancel_scope)
                for listener in self._listeners:
                    nursery.start_soon(_cancel_after, partial(_is_asked, listener), nursery.cancel_scope)
            answers = await trio.to_thread.run_sync(import_module, _ANSWERS, abandon_on_cancel=True)
            async with answers.opened(self._config, self._listeners) as tell_of:
                await self._is_known.wait()
                tell_of(self._service)
                await trio.sleep_forever()
        finally:
            _close(self._listeners)

    async def _serves(self) -> None:
        await self._is_known.wait()
        assert self._service is not None
        await self._service.wait_until_serving()
        await trio.sleep(_READY_S)


async def _is_asked(listener: Listener) -> None:
    await trio.sleep(_RECOVERS_S)
    await trio.lowlevel.wait_readable(listener.socket)


async def _cancel_after(cause: Callable[[], Awaitable[None]], scope: trio.CancelScope) -> None:
    await cause()
    scope.cancel()


def _close(listeners: list[Listener]) -> None:
    for listener in listeners:
        listener.socket.close()


def _listen(config: Config) -> list[Listener]:
    if not config.admin_enabled:
        return []
    encryption = Encryption.EITHER if config.admin_port_unification else Encryption.NONE
    if config.admin_force_https:
        encryption = Encryption.TLS
    where = f"{config.admin_host}:{config.admin_port}"
    try:
        listeners = listen(config.admin_host, config.admin_port, None, encryption)
    except OSError as error:
        logger.warning(
            "HTTP is off: cannot listen on %s (%s); choose another admin.serverPort, or set admin.enableServer=false",
            where,
            error.strerror or error,
        )
        return []
    host, port = listeners[0].address
    logger.info("answering over HTTP%s at %s:%d", "S" if config.admin_force_https else "", host, port)
    return listeners


def names(config: Config) -> set[str]:
    """What this machine and this server are called, and the names that a setting allows."""
    host = socket.gethostname().lower()
    own = [] if config.ensemble is None else [address.host.lower() for address in config.ensemble.me.addresses]
    return {host, host.partition(".")[0], config.admin_host.lower(), *config.admin_names, *own, *_names_of_loopback()}


def _names_of_loopback() -> set[str]:
    """The names that /etc/hosts gives to loopback; Debian puts the machine's full name there.

    A foreign page cannot rebind such a name.
    """
    try:
        lines = _HOSTS.read_text(errors="replace").lower().splitlines()
    except OSError:
        return set()
    entries = [line.partition("#")[0].split() for line in lines]
    return {name for entry in entries if entry and is_loopback(entry[0]) for name in entry[1:]}
