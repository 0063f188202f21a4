"""Which server a session tries next, how long it waits for that one, and why each has failed.

A name may stand for several servers, and each of its addresses counts as one. Names are looked up in tasks of their
own, all at once, so a slow name service takes no time from any server.
"""

from __future__ import annotations

import random
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import anyio

from zkstore.client.hosts import Address
from zkstore.client.loops import Latch, Loop, release
from zkstore.client.session import connection
from zkstore.client.session.connection import ServerConnection, StreamDialler
from zkstore.errors import ConnectionLossError

NO_ANSWER: Final = "no answer"

_FRESH_S: Final = 1.0
"""A name is looked up again after so long, because a server that restarts may get another address."""
_LOOK_UP_S: Final = 0.5
"""After so long, the session goes on with the addresses that it knows."""
_DIAL_S: Final = 1.0
"""One of a name's several addresses has so long to take the connection. IPv6 often leads nowhere."""
_TROUBLES_MAX: Final = 7


class KnownServer(NamedTuple):
    """One server. Without an `ip`, the address is a number already, or the user's `dial` knows what it means."""

    address: Address
    ip: str | None = None

    def __str__(self) -> str:
        return str(self.address) if self.ip is None else f"{self.address} ({self.ip})"


class _Name:
    """One entry of the connect string, and the servers that it stands for."""

    def __init__(self, address: Address, *, is_looked_up: bool) -> None:
        self.address = address
        self.servers = [] if is_looked_up else [KnownServer(address)]
        self.fresh_until_s = float("-inf") if is_looked_up else float("inf")
        self.asked_s: float | None = None  # when the look-up began that is under way
        self.trouble = "the name service has not answered yet"


class ServerList:
    """The servers of one client, in an order of its own. `spawn` starts a task that ends with the client."""

    def __init__(
        self,
        addresses: Iterable[Address],
        dial: StreamDialler,
        rng: random.Random,
        loop: Loop,
        spawn: Callable[[Callable[[], Awaitable[object]]], object],
    ) -> None:
        self._dial, self._rng, self._loop, self._spawn = dial, rng, loop, spawn
        self._names = [
            _Name(address, is_looked_up=connection.takes_ip(dial) and not connection.is_number(address.host))
            for address in dict.fromkeys(addresses)
        ]
        rng.shuffle(self._names)
        self._turns = 0
        self._last_turns: dict[KnownServer, int] = {}
        self._troubles: dict[KnownServer, str] = {}
        self._silences = 0  # in a row
        self._looked_up: Latch | None = None

    def __len__(self) -> int:
        return sum(len(name.servers) or 1 for name in self._names)

    async def choose(self, wanted: KnownServer | None = None) -> KnownServer | None:
        """The `wanted` server, or the one that was not tried for longest. None if no name has an address."""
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
            if name.asked_s is None and now() >= name.fresh_until_s:
                name.asked_s = now()
                self._spawn(partial(self._look_up, name))
        while asked := [name.asked_s for name in self._names if name.asked_s is not None]:
            is_any_known = any(name.servers for name in self._names)
            wait_s = max(asked) + _LOOK_UP_S - now() if is_any_known else _LOOK_UP_S
            if wait_s < 0.001:
                return
            self._looked_up = self._loop.latch()
            await self._loop.wait(self._looked_up, wait_s)

    async def _look_up(self, name: _Name) -> None:
        try:
            ips = await connection.look_up(name.address)
        except OSError as error:
            name.trouble = connection.plain_reason(error)
            if error.errno != socket.EAI_AGAIN:  # While the name service is down, the old addresses are the best guess.
                name.servers = []
        else:
            name.servers = [KnownServer(name.address, ip) for ip in self._rng.sample(ips, len(ips))]
        name.asked_s, name.fresh_until_s = None, self._loop.now() + _FRESH_S
        release(self._looked_up)

    def patience_s(self, whole_s: float, patience_s_max: float) -> float:
        """One server's part of `whole_s`. It doubles each time that it was too short for every one of them."""
        return min(patience_s_max, whole_s / len(self) * 2.0 ** min(self._silences // len(self), 10))

    def dialler_of(self, server: KnownServer) -> StreamDialler:
        """What opens a stream to this very server. Any thread may call it."""
        if server.ip is None:
            return self._dial
        dial_ip: Callable[..., Awaitable[Any]] = self._dial
        has_others = any(name.address == server.address and len(name.servers) > 1 for name in self._names)
        # By its second attempt the others have had their turn, so it may take longer.
        limit_s = _DIAL_S if has_others and server not in self._troubles else None

        async def dial(address: Address) -> Any:
            with anyio.move_on_after(limit_s):
                return await dial_ip(address, ip=server.ip)
            raise OSError(NO_ANSWER)

        return dial

    def note_attempt(self, server: KnownServer) -> None:
        self._troubles.setdefault(server, NO_ANSWER)

    def note_failure(self, server: KnownServer, trouble: str) -> None:
        self._troubles[server] = trouble
        self._silences = self._silences + 1 if trouble == NO_ANSWER else 0

    def note_connected(self) -> None:
        self._troubles.clear()
        self._silences = 0

    def troubles(self) -> str:
        """What went wrong with each server since the last connection; for people."""
        lines = []
        for name in sorted(self._names, key=lambda name: name.address):
            tried = {each: self._troubles[each] for each in name.servers if each in self._troubles}
            if not name.servers:
                lines.append(f"{name.address}: {name.trouble}")
            elif len(tried) == len(name.servers) and len(set(tried.values())) == 1:
                lines.append(f"{name.address}: {tried.popitem()[1]}")
            else:
                lines += sorted(f"{each}: {trouble}" for each, trouble in tried.items())
        if len(lines) > _TROUBLES_MAX:
            lines[_TROUBLES_MAX:] = [f"and {len(lines) - _TROUBLES_MAX} more"]
        return "; ".join(lines)


# --- looking for a server that takes writes -----------------------------------------------------------
#
# A read-only server may be cut off from others that have a quorum. Then its data is old, and gets older.

_PAUSE_S_MIN: Final = 0.1
_PAUSE_S_MAX: Final = 60.0
_ANSWER_S_MAX: Final = 1.0
_QUESTION: Final = b"isro"
_ANSWER: Final = b"rw"


async def find_writable(servers: ServerList) -> KnownServer:
    """The first server that takes writes. They are asked one after the other, less and less often."""
    pause_s = _PAUSE_S_MIN
    while True:
        await anyio.sleep(pause_s)
        server = await servers.choose()
        if server is not None and await _takes_writes(server.address, servers.dialler_of(server)):
            return server
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


async def _takes_writes(address: Address, dial: StreamDialler) -> bool:
    answer = b""
    with anyio.move_on_after(_ANSWER_S_MAX), suppress(OSError, ConnectionLossError):
        connection = ServerConnection(await dial(address))
        try:
            await connection.send(_QUESTION)
            while len(answer) < len(_ANSWER):
                answer += await connection.receive_bytes()
        finally:
            await connection.aclose()
    return answer.startswith(_ANSWER)
