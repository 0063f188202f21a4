"""Clients that take as much of a server's memory as they can, each in another way."""

import itertools
import socket
import ssl
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, suppress
from typing import Final

from tools.harness.raw_client import RawClient, create, get_data, request, set_data
from zkstore.model.acl import OPEN_ACL
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.protocol.mirror import MIRROR, MirrorRequest, Verb
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import XID_AUTH, CreateMode, Opcode
from zkstore.protocol.records import (
    AddWatchRequest,
    AuthPacket,
    CreateRequest,
    PathRequest,
    PathWatchRequest,
    SetWatches,
)

MEGABYTE: Final = bytes(1_000_000)
_TIMEOUT_MS: Final = 40_000
_AUTH_ACL: Final = ((31, "auth", ""),)


class Greed(ExitStack):
    """Up to `count` connections to one port, which stay open until the block ends."""

    def __init__(self, port: int, count: int, tls: ssl.SSLContext | None = None) -> None:
        super().__init__()
        self.port, self.count, self.tls = port, count, tls
        self.numbers = itertools.count()

    def client(self) -> RawClient:
        client = self.enter_context(RawClient(self.port, receive_buffer=1 << 16))
        if self.tls is not None:
            client.socket = self.tls.wrap_socket(client.socket, server_hostname="localhost")
        client.handshake(_TIMEOUT_MS)
        return client

    def clients(self) -> list[RawClient]:
        return [self.client() for _ in range(self.count)]

    def name(self) -> bytes:
        return b"%d" % next(self.numbers)

    def until_refused(self, make: Callable[[], bytes], at_once: int, clients: Iterable[RawClient] = ()) -> None:
        """All send requests in turns, until each has been refused or closed."""
        left = list(clients) or self.clients()
        while left:
            for client in left:
                tell(client, b"".join(make() for _ in range(at_once)))
            left = [client for client in left if is_served(client, at_once)]

    def prepare(self, requests: Iterable[bytes]) -> None:
        """Write what a load needs, as far as the server takes it."""
        client = self.client()
        for each in requests:
            tell(client, each)
            if client.reply() is None:  # At the memory limit, a large request can make it the one that holds the most.
                client = self.client()

    def family(self, count: int = 100_000) -> None:
        ops = [creating(b"/family/child-%010d" % number) for number in range(count)]
        self.prepare([create(1, b"/family"), *(multi(ops[at : at + 5_000]) for at in range(0, count, 5_000))])

    def tell_all(self, data: bytes) -> list[RawClient]:
        """All send this, and none reads."""
        clients = self.clients()
        for client in clients:
            tell(client, data)
        return clients


def tell(client: RawClient, data: bytes) -> None:
    with suppress(ConnectionError, ssl.SSLError):
        client.send(data)


def is_served(client: RawClient, count: int) -> bool:
    """Whether so many answers come, and none is a refusal. One inside a multi counts, too."""
    replies = [client.reply() for _ in range(count)]
    return all(each is not None and each.code in (0, -101) and each.body[:4] != b"\xff" * 4 for each in replies)


def creating(path: bytes, flags: int = 0, acl: tuple[tuple[int, str, str], ...] = OPEN_ACL) -> Op:
    return Op(Opcode.CREATE, CreateRequest(path, b"", acl, flags))


def multi(ops: Iterable[Op], opcode: int = Opcode.MULTI) -> bytes:
    return request(1, opcode, MultiRequest(tuple(ops)).encode())


def read(opcode: int, path: bytes, *, watch: bool = False) -> bytes:
    return request(1, opcode, PathWatchRequest(path, watch).encode())


def log_ins(letters: int) -> bytes:
    packets = (AuthPacket(0, "digest", b"%0*d:x" % (letters, number)) for number in range(255))
    return b"".join(request(XID_AUTH, Opcode.AUTH, packet.encode()) for packet in packets)


def logged_in(greed: Greed, letters: int) -> list[RawClient]:
    return [client for client in greed.tell_all(log_ins(letters)) if is_served(client, 255)]


# --- what fills the tree --------------------------------------------------------------------------


def large_values(greed: Greed) -> None:
    greed.until_refused(lambda: create(1, b"/v" + greed.name(), MEGABYTE), 1 + 8 // greed.count)


def small_values(greed: Greed) -> None:
    greed.until_refused(lambda: create(1, b"/v" + greed.name(), bytes(100)), 500)


def multis(greed: Greed) -> None:
    greed.until_refused(lambda: multi(creating(b"/m" + greed.name()) for _ in range(15_000)), 1)


def ephemerals(greed: Greed) -> None:
    clients = greed.clients()
    greed.until_refused(lambda: create(1, b"/e" + greed.name(), b"", CreateMode.EPHEMERAL), 500, clients)
    for client in clients:
        tell(client, request(1, Opcode.CLOSE_SESSION))
    for client in clients:
        client.reply()


def long_ephemerals(greed: Greed) -> None:
    clients = greed.clients()
    greed.until_refused(lambda: create(1, b"/" + greed.name().ljust(500_000, b"e"), b"", 1), 1, clients)
    for client in clients:
        tell(client, request(1, Opcode.GET_EPHEMERALS, PathRequest(b"/").encode()) + request(2, Opcode.CLOSE_SESSION))
    for client in clients:
        client.is_closed_by_server()


def expanded_acls(greed: Greed) -> None:
    clients = logged_in(greed, 4_000)
    greed.until_refused(lambda: multi(creating(b"/a" + greed.name(), 0, _AUTH_ACL) for _ in range(100)), 1, clients)
    greed.until_refused(lambda: multi([creating(b"/a" + greed.name(), 0, _AUTH_ACL)]), 50, clients)


def many_entries(greed: Greed) -> None:
    acl = tuple((perms, "auth", "") for perms in range(70))
    greed.until_refused(lambda: multi([creating(b"/a" + greed.name(), 0, acl)]), 100, logged_in(greed, 3))


def reconnecting(greed: Greed) -> None:
    large_values(greed)
    for _ in range(1_500):
        with RawClient(greed.port) as client:
            client.handshake(_TIMEOUT_MS)
            greed.until_refused(lambda: create(1, b"/r" + greed.name(), bytes(100)), 30, [client])


# --- what connections hold ------------------------------------------------------------------------


def watches(greed: Greed) -> None:
    greed.until_refused(lambda: read(Opcode.EXISTS, b"/w" + greed.name(), watch=True), 1_000)


def long_watches(greed: Greed) -> None:
    greed.until_refused(lambda: read(Opcode.EXISTS, b"/" + greed.name() + MEGABYTE.replace(b"\0", b"w"), watch=True), 1)


def persistent_watches(greed: Greed) -> None:
    def make() -> bytes:
        name = greed.name()
        return request(1, Opcode.ADD_WATCH, AddWatchRequest(b"/w" + name, int(name) % 2).encode())

    greed.until_refused(make, 1_000)


def watches_set_again(greed: Greed) -> None:
    def make() -> bytes:
        paths = tuple(b"/" + greed.name() for _ in range(50_000))
        return request(1, Opcode.SET_WATCHES, SetWatches(0, (), paths, ()).encode())

    for _ in range(min(greed.count, 6)):
        greed.until_refused(make, 1, [greed.client()])


def mirrors(greed: Greed) -> None:
    greed.family()
    opening = (MirrorRequest(Verb.OPEN, number, path=b"/family") for number in range(1_000))
    for client in greed.tell_all(b"".join(request(1, MIRROR, each.encode()) for each in opening)):
        answered = 0
        while answered < 1_000 and (reply := client.reply()) is not None:
            answered += reply.xid == 1


def mirrored_changes(greed: Greed) -> None:
    greed.prepare([create(1, b"/hot")])
    opening = (MirrorRequest(Verb.OPEN, number, path=b"/hot") for number in range(500))
    greed.tell_all(b"".join(request(1, MIRROR, each.encode()) for each in opening))
    greed.prepare([set_data(1, b"/hot", MEGABYTE)] * 20)


def listings(greed: Greed) -> None:
    greed.family()
    adding = create(1, b"/family/", b"", CreateMode.PERSISTENT_SEQUENTIAL)
    greed.tell_all((adding + read(Opcode.GET_CHILDREN2, b"/family") * 2) * 5)


def long_names(greed: Greed) -> None:
    greed.prepare([create(1, b"/p"), *(create(1, b"/p/%0300000d" % number) for number in range(100))])
    greed.tell_all(read(Opcode.GET_CHILDREN, b"/p") * 3)


def multi_reads(greed: Greed) -> None:
    greed.prepare([create(1, b"/large", MEGABYTE)])
    greed.tell_all(multi([Op(Opcode.GET_DATA, PathWatchRequest(b"/large", False))] * 30, Opcode.MULTI_READ) * 3)


def reads_after_a_write(greed: Greed) -> None:
    greed.prepare([create(1, b"/grows")])
    greed.tell_all(set_data(1, b"/grows", bytes(4_000)) + get_data(1, b"/grows") * 2_500)
    greed.prepare([set_data(1, b"/grows", b"")])


def unread_events(greed: Greed) -> None:
    greed.tell_all(request(1, Opcode.ADD_WATCH, AddWatchRequest(b"/", 1).encode()))
    path = b"/" + b"e" * 50_000
    greed.prepare([create(1, path), *[set_data(1, path, b"")] * 1_500])


def halves_of_requests(greed: Greed) -> None:
    for _ in range(greed.count * 8):
        tell(greed.enter_context(RawClient(greed.port)), struct.pack(">i", len(MEGABYTE) + 1) + MEGABYTE)


def identities(greed: Greed) -> None:
    """Each leaves its session behind."""
    for _ in range(greed.count * 6):
        with RawClient(greed.port) as client:
            client.handshake(_TIMEOUT_MS)
            tell(client, log_ins(4_000) + set_data(1, b"/", b""))
            is_served(client, 256)


def hasty_writers(greed: Greed) -> None:
    """None waits for an answer."""
    greed.prepare([create(1, b"/hot")])
    for _ in range(10):
        for client in greed.tell_all(set_data(1, b"/hot", MEGABYTE)):
            with suppress(OSError):
                client.socket.shutdown(socket.SHUT_WR)


# --- what reads history ---------------------------------------------------------------------------


def _read_history(greed: Greed, *queries: HistoryRequest) -> None:
    """Every connection sends all queries at once, and reads the replies only afterwards."""
    for client in greed.tell_all(b"".join(request(1, HISTORY, each.encode()) for each in queries)):
        for _ in queries:
            client.reply()


def old_values(greed: Greed) -> None:
    greed.prepare([create(1, b"/old"), *[set_data(1, b"/old", MEGABYTE)] * 300])
    newest = greed.client().ping().zxid
    _read_history(greed, *(HistoryRequest(Kind.GET, newest - 30 * back, b"/old") for back in range(1, 10)))


def old_trees(greed: Greed) -> None:
    """The history holds far more than the memory, although the tree never does."""
    greed.prepare(create(1, b"/v%d" % number, MEGABYTE) for number in range(100))
    for _ in range(3):
        greed.prepare(set_data(1, b"/v%d" % number, MEGABYTE) for number in range(100))
    newest = greed.client().ping().zxid
    _read_history(greed, *(HistoryRequest(Kind.SLICE, newest - back) for back in (10, 150, 290)))


def old_listings(greed: Greed) -> None:
    greed.family()
    newest = greed.client().ping().zxid
    queries = (HistoryRequest(Kind.CHILDREN, newest - 3, b"/family"), HistoryRequest(Kind.EVENTS, 1, b"/"))
    _read_history(greed, *queries)


Load = Callable[[Greed], None]
FILLING: Final[tuple[Load, ...]] = (
    large_values, small_values, multis, ephemerals, long_ephemerals, expanded_acls, many_entries, reconnecting,
)  # fmt: skip
HOLDING: Final[tuple[Load, ...]] = (
    watches, long_watches, persistent_watches, watches_set_again, mirrors, mirrored_changes, listings, long_names,
    multi_reads, reads_after_a_write, unread_events, halves_of_requests, identities, hasty_writers,
)  # fmt: skip
READING_HISTORY: Final[tuple[Load, ...]] = (old_values, old_trees, old_listings)


def small_writes(number: int) -> Iterator[bytes]:
    """What a modest neighbour does."""
    yield set_data(1, b"/neighbour", b"%d" % number)
    yield create(1, b"/neighbour/lock", b"mine", CreateMode.EPHEMERAL)
    yield request(1, Opcode.DELETE, PathRequest(b"/neighbour/lock").encode() + struct.pack(">i", -1))
