"""The clients of one fault, and what each has suffered.

Every client holds a lock, which is an ephemeral znode. A program believes that it holds its lock while its library says
that it is connected. A rival at each server notes when it could first have taken each lock.
"""

import math
import socket
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise, product
from random import Random
from typing import Final, NamedTuple

import trio

from tools.crash.comparison.libraries import CONNECTED, EXPIRED, SessionLog
from tools.harness import load
from tools.harness.load import Address
from tools.harness.load_requests import GET_CHILDREN2, read_request, text
from zkstore.protocol.jute import Reader
from zkstore.protocol.records import ConnectRequest, ConnectResponse

LOST, OVERLAP, LATE, WAIT, RELEASE = "sessions lost", "two holders", "late writes", "longest wait", "dead lock goes"
STRANDED: Final = "not resumed"
DEAD, MOVING, BUSY, ONE_ADDRESS = "dead", "moving", "busy", "one address"
ONE_SERVER, AT_TARGET = "one server", "at the target"
POLL_S: Final = 0.25

_PLACES: Final = (0, 0, 0, 1)
"""Each kind of live client starts at these servers: the fault's target, where most happens, and one of the others."""

_DEAD_PLACES: Final = (0, 1) * 6
_MOVERS: Final = 18


class ClientId(NamedTuple):
    """A client, which is the same on all programs. `place` is the index of its first server in `Scene.ids`."""

    library: str
    activity: str
    addresses: str
    timeout_ms: int
    place: int
    number: int

    @property
    def name(self) -> str:
        """The name of its lock. No name is part of another."""
        return f"c{self.number:04}"

    @property
    def traits(self) -> frozenset[str]:
        """The words that describe it."""
        place = "at another server" if self.place else AT_TARGET
        return frozenset({self.library, self.activity, self.addresses, f"{self.timeout_ms / 1000:g} s", place} - {""})


Suffered = dict[ClientId, dict[str, float]]
"""For each client, its value in each column that applies to it."""


def everybody(
    libraries: Iterable[str], timeouts_ms: Sequence[int], single: str = ONE_ADDRESS, places: Sequence[int] = _PLACES
) -> list[ClientId]:
    """Return the live and the dead clients of a run.

    Half of the live ones know a single address: a load balancer's (ONE_ADDRESS), or their first server's (ONE_SERVER).
    """
    live = product(libraries, ("idle", BUSY), ("three addresses", single), timeouts_ms, places)
    dead = product([DEAD], [""], [""], timeouts_ms, _DEAD_PLACES)
    found = [ClientId(*traits, number) for number, traits in enumerate([*live, *dead])]
    return [client._replace(place=client.place * Random(client.number).choice((1, 2))) for client in found]


def movers(timeout_ms: int, places: Sequence[int]) -> list[ClientId]:
    """Return the clients that only move their session during the fault, each to its `place`."""
    return [ClientId(MOVING, "", "", timeout_ms, places[number % len(places)], number) for number in range(_MOVERS)]


def handshake(address: Address, request: ConnectRequest, wait_s: float) -> ConnectResponse:
    """Open or resume a session, and close the connection. Raise OSError or LoadError if no reply comes in time."""
    with socket.create_connection(address, wait_s) as sock:
        sock.sendall(text(request.encode()))
        return ConnectResponse.decode(Reader(load.receive_exactly(sock, int.from_bytes(load.receive_exactly(sock, 4)))))


def resumes(address: Address, session: ConnectResponse) -> bool:
    """Return whether a server lets a client in within a third of its timeout, if it tries again when it is refused."""
    request = ConnectRequest(0, 0, session.timeout_ms, session.session_id, session.password, False)
    give_up_s = time.monotonic() + session.timeout_ms / 3000
    while (left_s := give_up_s - time.monotonic()) > 0:
        with suppress(OSError, load.LoadError):
            return handshake(address, request, left_s).timeout_ms > 0
        time.sleep(POLL_S)
    return False


async def balance(listener: trio.SocketListener, first: Address, ready: Sequence[Address], random: Random) -> None:
    """Be one client's load balancer. Its first connection goes to `first`, and each later one to any ready server."""
    pending = [first]

    async def pass_on(source: trio.SocketStream, target: trio.SocketStream, both: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await target.send_all(data)
        both.cancel()

    async def relay(near: trio.SocketStream) -> None:
        with suppress(OSError):
            far = await trio.open_tcp_stream(*(pending.pop() if pending else random.choice(ready)))
            async with far, trio.open_nursery() as tasks:
                tasks.start_soon(pass_on, near, far, tasks.cancel_scope)
                tasks.start_soon(pass_on, far, near, tasks.cancel_scope)

    await trio.serve_listeners(relay, [listener])


class Rivals:
    """Polls the locks at every server until `stop`.

    Attributes:
        gone: when any server first listed the locks without this one, by its name.
    """

    def __init__(self, addresses: Sequence[Address], parent: str, names: Collection[str]) -> None:
        self.gone: dict[str, float] = {}
        self._request = read_request(1, GET_CHILDREN2, parent.encode())
        self._names = names
        self._silent = set(addresses)
        self._is_over = threading.Event()
        self.stop: Callable[[], None] = self._is_over.set
        for address in addresses:
            threading.Thread(target=self._poll, args=(address,), daemon=True).start()

    @property
    def are_ready(self) -> bool:
        """Whether every server has answered."""
        return not self._silent

    def _poll(self, address: Address) -> None:
        last = b""
        while not self._is_over.wait(POLL_S):
            # A new session is a write, so its server does not lag behind the creation of the locks.
            with suppress(OSError, load.LoadError), load.setup_session(address) as session:
                while not self._is_over.wait(POLL_S):
                    error, listing = session.call(self._request)
                    if error:
                        raise ConnectionError(f"error {error}")
                    if listing != last:
                        for name in (name for name in self._names if name.encode() not in listing):
                            self.gone.setdefault(name, time.time())
                    last = listing
                    self._silent.discard(address)


def die(sock: socket.socket, log: SessionLog, path: str, frame: bytes) -> None:
    """Send a last write, and close the socket without waiting for the reply, as a program does that crashes."""
    log.sent[path] = log.failed[path] = time.time()
    with suppress(OSError), sock:
        sock.sendall(frame)


def late_writes(log: SessionLog, created: Mapping[str, float], limit_s: float) -> int:
    """Count the writes that were proposed after their client had given up, and over `limit_s` after it sent them."""
    return sum(created.get(path, 0) > max(at, log.sent[path] + limit_s) for path, at in log.failed.items())


def overlap_s(log: SessionLog, gone_s: float, end_s: float) -> float:
    """Return how long a client has believed that it held its lock while a rival could hold it."""
    spans = pairwise([*log.states, (end_s, EXPIRED)])
    return sum(max(0.0, until - max(since, gone_s)) for (since, state), (until, _) in spans if state == CONNECTED)


def longest_absence_s(log: SessionLog, began_s: float, until_s: float) -> float:
    """Return the longest time between these two in which a client had no connection, even if it had given up."""
    spans = pairwise([*log.states, (until_s, EXPIRED)])
    longest_s = 0.0
    connected_s = began_s
    for (_, state), (end_s, _) in spans:
        if state == CONNECTED:
            connected_s = max(began_s, end_s)
        longest_s = max(longest_s, min(end_s, until_s) - connected_s)
    return longest_s


def longest_wait_s(log: SessionLog, began_s: float, end_s: float) -> float:
    """Return the longest time without a connection, or from a write until that or a later one has succeeded.

    The wait also ends when the client hears that its session has expired, because it can then open another.
    """
    end_s = log.states[-1][0] if log.state == EXPIRED else end_s
    spans = pairwise([*log.states, (end_s, EXPIRED)])
    waits = [until - since for (since, state), (until, _) in spans if state != CONNECTED and since >= began_s]
    for path, sent_s in reversed(log.sent.items()):
        end_s = min(end_s, log.succeeded.get(path, math.inf))
        waits.append(end_s - max(sent_s, began_s))
    return max([0.0, *waits])
