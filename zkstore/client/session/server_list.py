"""Chooses which server a session tries next and for how long, and records why each server has failed.

A name may resolve to several addresses, and each counts as one server. Names are resolved concurrently in background
tasks, so slow DNS does not use up any server's time.
"""

import random
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import anyio

from zkstore.client.connect_string import Address
from zkstore.client.loops import Latch, Loop, release
from zkstore.client.session import connection
from zkstore.client.session.connection import ServerConnection, StreamDialler
from zkstore.common.abridging import first_lines
from zkstore.errors import ConnectionLossError

NO_ANSWER: Final = "no answer"

_DNS_CACHE_S: Final = 1.0
"""A name is resolved again after this long, because a restarted server may get another address."""
_LOOK_UP_S: Final = 0.5
"""How long the session waits for DNS before it continues with the addresses that it knows."""
_DIAL_S: Final = 1.0
"""The connect timeout for one of a name's several addresses. It is short, because IPv6 is often unreachable."""
_FAILURES_SHOWN_MAX: Final = 7


class KnownServer(NamedTuple):
    """One server. `ip` is None if the address is an IP address already, or if the user's `dial` resolves it."""

    address: Address
    ip: str | None = None

    def __str__(self) -> str:
        return str(self.address) if self.ip is None else f"{self.address} ({self.ip})"


class _Name:
    """One entry of the connect string, and the servers that it resolves to."""

    def __init__(self, address: Address, *, is_looked_up: bool) -> None:
        self.address = address
        self.servers = [] if is_looked_up else [KnownServer(address)]
        self.fresh_until_s = float("-inf") if is_looked_up else float("inf")
        self.look_up_began_s: float | None = None  # when the look-up in progress began
        self.failure = "DNS has not answered yet"


class ServerList:
    """The servers of one client, in random order. `spawn` starts a task that ends with the client."""

    def __init__(
        self,
        addresses: Iterable[Address],
        dial: StreamDialler,
        rng: random.Random,
        loop: Loop,
        spawn: Callable[[Callable[[], Awaitable[object]]], object],
    ) -> None:
        self._dial = dial
        self._rng = rng
        self._loop = loop
        self._spawn = spawn
        self._names = [
            _Name(address, is_looked_up=connection.takes_ip(dial) and not connection.is_ip_address(address.host))
            for address in dict.fromkeys(addresses)
        ]
        rng.shuffle(self._names)
        self._turns = 0
        self._last_turns: dict[KnownServer, int] = {}  # the value of `_turns` when each server was last chosen
        self._failures: dict[KnownServer, str] = {}
        self._timeouts = 0  # consecutive attempts that got no response
        self._looked_up: Latch | None = None

    def __len__(self) -> int:
        return sum(len(name.servers) or 1 for name in self._names)

    async def choose(self, wanted: KnownServer | None = None) -> KnownServer | None:
        """Return `wanted`, or else the least recently tried server. Returns None if no name has an address."""
        if wanted is None:
            await self._look_up_all()
            known = [each for name in self._names for each in name.servers]
            self._last_turns = {each: self._last_turns.get(each, 0) for each in known}
            wanted = min(known, key=self._last_turns.__getitem__, default=None)
        if wanted is not None:
            self._turns += 1
            self._last_turns[wanted] = self._turns
        return wanted

    async def _look_up_all(self) -> None:
        now = self._loop.now
        for name in self._names:
            if name.look_up_began_s is None and now() >= name.fresh_until_s:
                name.look_up_began_s = now()
                self._spawn(partial(self._look_up, name))
        while asked := [name.look_up_began_s for name in self._names if name.look_up_began_s is not None]:
            is_any_known = any(name.servers for name in self._names)
            # If an address is known, wait until the newest look-up has run for `_LOOK_UP_S`. Otherwise keep waiting.
            wait_s = max(asked) + _LOOK_UP_S - now() if is_any_known else _LOOK_UP_S
            if wait_s < 0.001:
                return
            self._looked_up = self._loop.latch()
            await self._loop.wait(self._looked_up, wait_s)

    async def _look_up(self, name: _Name) -> None:
        try:
            ips = await connection.look_up(name.address)
        except OSError as error:
            name.failure = connection.plain_reason(error)
            if error.errno != socket.EAI_AGAIN:  # While DNS is down, the old addresses are the best guess.
                name.servers = []
        else:
            name.servers = [KnownServer(name.address, ip) for ip in self._rng.sample(ips, len(ips))]
        name.look_up_began_s = None
        name.fresh_until_s = self._loop.now() + _DNS_CACHE_S
        release(self._looked_up)

    def attempt_timeout_s(self, whole_s: float, patience_s_max: float) -> float:
        """Return one server's share of `whole_s`. It doubles after each round in which all servers timed out."""
        silent_rounds = min(self._timeouts // len(self), 10)  # The cap keeps `2.0**silent_rounds` from overflowing.
        return min(patience_s_max, whole_s / len(self) * 2.0**silent_rounds)

    def dialler_of(self, server: KnownServer) -> StreamDialler:
        """Return a `dial` function for exactly this server. Any thread may call that function."""
        if server.ip is None:
            return self._dial
        dial_ip: Callable[..., Awaitable[Any]] = self._dial
        has_others = any(name.address == server.address and len(name.servers) > 1 for name in self._names)
        # Only the first attempt at this address gets the short timeout. By the second, the others have been tried.
        limit_s = _DIAL_S if has_others and server not in self._failures else None

        async def dial(address: Address) -> Any:
            with anyio.move_on_after(limit_s):
                return await dial_ip(address, ip=server.ip)
            raise OSError(NO_ANSWER)

        return dial

    def note_attempt(self, server: KnownServer) -> None:
        self._failures.setdefault(server, NO_ANSWER)

    def note_failure(self, server: KnownServer, failure: str) -> None:
        self._failures[server] = failure
        self._timeouts = self._timeouts + 1 if failure == NO_ANSWER else 0

    def note_connected(self) -> None:
        self._failures.clear()
        self._timeouts = 0

    def failure_summary(self) -> str:
        """Return a message that says what went wrong with each server since the last connection."""
        lines = []
        for name in sorted(self._names, key=lambda name: name.address):
            tried = {each: self._failures[each] for each in name.servers if each in self._failures}
            if not name.servers:
                lines.append(f"{name.address}: {name.failure}")
            elif len(tried) == len(name.servers) and len(set(tried.values())) == 1:
                _, common_failure = tried.popitem()
                lines.append(f"{name.address}: {common_failure}")
            else:
                lines += sorted(f"{each}: {failure}" for each, failure in tried.items())
        return "; ".join(first_lines(lines, _FAILURES_SHOWN_MAX))


# --- looking for a server that accepts writes -----------------------------------------------------
#
# A read-only server may be cut off from others that have a quorum. Its data then grows ever more stale.

_PAUSE_S_MIN: Final = 0.1
_PAUSE_S_MAX: Final = 60.0
_ISRO_TIMEOUT_S: Final = 1.0
_ISRO: Final = b"isro"  # the four-letter word that asks "is read-only?"
_WRITABLE: Final = b"rw"


async def find_writable(servers: ServerList) -> KnownServer:
    """Return the first server that accepts writes. The servers are polled in turn, with growing pauses."""
    pause_s = _PAUSE_S_MIN
    while True:
        await anyio.sleep(pause_s)
        server = await servers.choose()
        if server is not None and await _takes_writes(server.address, servers.dialler_of(server)):
            return server
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


async def _takes_writes(address: Address, dial: StreamDialler) -> bool:
    reply = b""
    with anyio.move_on_after(_ISRO_TIMEOUT_S), suppress(OSError, ConnectionLossError):
        connection = ServerConnection(await dial(address))
        try:
            await connection.send(_ISRO)
            while len(reply) < len(_WRITABLE):
                reply += await connection.receive_bytes()
        finally:
            await connection.aclose()
    return reply.startswith(_WRITABLE)
