"""The heavy loads of the `bystander` benchmark.

Each is a context manager that takes a server, a path of its own and a size. It prepares, and yields the job to measure.
"""

import select
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

from tools.bench import fanout
from tools.harness import load
from tools.harness.load import Address, LoadError, UnmeasuredSession, setup_session
from tools.harness.load_requests import SEQUENTIAL, create_request, read_request, request, set_request, text
from tools.harness.servers.under_test import four_letter_word
from zkstore import limits
from zkstore.common.slicing import batches
from zkstore.model.acl import ALL, OPEN_ACL, Acl
from zkstore.protocol.mirror import HEAD, MIRROR, XID_MIRROR, MirrorRequest, Status, Verb
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest, DeleteRequest, SetAclRequest, SetWatches

Job = Callable[[], object]

_VALUE = b"x" * 100
_EPHEMERAL = 1
_LISTERS = 50
_MIRRORS = 200
_WRITERS = 30
_FAILED_MULTI = b"\xff\xff\xff\xff\x00"  # The header of a first result that is an error.


class HeavyLoad(NamedTuple):
    """One load: its description with a place for the size, its usual size, and whether Apache can run it."""

    title: str
    size: int
    prepare: Callable[[Address, bytes, int], AbstractContextManager[Job]]
    is_ours_only: bool = False


def receive_success(session: UnmeasuredSession) -> None:
    """Read one reply. Raise LoadError if its request has failed."""
    _, error, body = session.receive()
    if error or body.startswith(_FAILED_MULTI):
        raise LoadError(f"a request failed with error {error}")


def pipeline(session: UnmeasuredSession, frames: Sequence[bytes]) -> None:
    """Send all requests without waiting, and read their replies meanwhile. Raise LoadError if one fails."""

    def send() -> None:
        for batch in batches(frames, 100):
            session.sock.sendall(b"".join(batch))

    with ThreadPoolExecutor(1) as sender:
        sending = sender.submit(send)
        for _ in frames:
            receive_success(session)
        sending.result()


def in_sequence(session: UnmeasuredSession, frames: Iterable[bytes]) -> None:
    """Send each request after the reply to the previous one."""
    for frame in frames:
        pipeline(session, [frame])


def multi(ops: Iterable[Op]) -> bytes:
    """Build a multi frame."""
    return request(1, Opcode.MULTI, MultiRequest(tuple(ops)).encode())


def creates(paths: Iterable[bytes], data: bytes = b"", flags: int = 0) -> bytes:
    """Build a multi that creates these znodes."""
    return multi(Op(Opcode.CREATE, CreateRequest(path, data, OPEN_ACL, flags)) for path in paths)


def children_of(top: bytes, count: int) -> list[bytes]:
    """Return the paths of a load's znodes."""
    return [b"%b/item-%09d" % (top, number) for number in range(count)]


@contextmanager
def filled(address: Address, top: bytes, count: int, data: bytes = b"", flags: int = 0) -> Iterator[UnmeasuredSession]:
    """Create `top` with `count` children, and yield the session that did it."""
    with setup_session(address) as session:
        in_sequence(session, [create_request(1, top, data)])
        in_sequence(session, (creates(paths, data, flags) for paths in batches(children_of(top, count), 1000)))
        yield session


@contextmanager
def crowd(address: Address, count: int, work: Callable[[UnmeasuredSession], object]) -> Iterator[Job]:
    """Yield a job in which `count` sessions do the same work at once."""
    with ExitStack() as stack, ThreadPoolExecutor(count) as threads:
        sessions = [stack.enter_context(setup_session(address)) for _ in range(count)]
        yield lambda: list(threads.map(work, sessions))


@contextmanager
def _idle(_: Address, __: bytes, duration_ms: int) -> Iterator[Job]:
    yield partial(time.sleep, duration_ms / 1000)


@contextmanager
def _ephemerals(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with ExitStack() as session:
        session.enter_context(filled(address, top, count, flags=_EPHEMERAL))
        yield session.close


@contextmanager
def _listings(address: Address, top: bytes, count: int) -> Iterator[Job]:
    cycle = [create_request(1, top + b"/new-", b"", SEQUENTIAL), read_request(1, Opcode.GET_CHILDREN, top)]
    with filled(address, top, count), crowd(address, _LISTERS, partial(in_sequence, frames=cycle * 2)) as job:
        yield job


@contextmanager
def _counts(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with filled(address, top, count) as session:
        yield partial(pipeline, session, [request(1, Opcode.GET_ALL_CHILDREN_NUMBER, text(top))] * 300)


def _set_watches(top: bytes, count: int) -> list[bytes]:
    watches = (SetWatches(0, (), tuple(paths), ()) for paths in batches(children_of(top, count), 4000))
    return [request(1, Opcode.SET_WATCHES, each.encode()) for each in watches]


@contextmanager
def _watches(address: Address, top: bytes, count: int) -> Iterator[Job]:
    frames = _set_watches(top, count)

    def job() -> None:
        for _ in range(2):  # The second session works while the first one's watches are dropped.
            with setup_session(address) as session:
                pipeline(session, frames)

    yield job


@contextmanager
def _watch_report(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with setup_session(address) as session:
        pipeline(session, _set_watches(top, count))
        yield partial(four_letter_word, address, b"wchp", load.REPLY_TIMEOUT_S)


@contextmanager
def _watchers(address: Address, _: bytes, count: int) -> Iterator[Job]:
    load.raise_open_files_limit(count)
    with setup_session(address) as writer, load.sessions([address], count) as socks, select.epoll() as epoll:
        writer.create_all(iter([fanout.PATH]), _VALUE)
        for sock in socks:
            epoll.register(sock.fileno(), select.EPOLLIN)
        yield lambda: [fanout.one_round(writer, socks, epoll) for _ in range(5)]


@contextmanager
def _herd(address: Address, top: bytes, count: int) -> Iterator[Job]:
    load.raise_open_files_limit(count)
    frame = create_request(1, top + b"/member-", _VALUE, SEQUENTIAL)
    with filled(address, top, 0), load.sessions([address], count) as socks, ExitStack() as files:
        sessions = [UnmeasuredSession(sock, files.enter_context(sock.makefile("rb"))) for sock in socks]

        def job() -> None:
            for _ in range(5):
                for sock in socks:
                    sock.sendall(frame)
                for session in sessions:
                    receive_success(session)

        yield job


@contextmanager
def _multis(address: Address, top: bytes, count: int) -> Iterator[Job]:
    paths = [b"%b/%d" % (top, number) for number in range(count)]
    frames = [creates(paths), multi(Op(Opcode.DELETE, DeleteRequest(path, -1)) for path in paths)]
    with filled(address, top, 0) as session:
        yield partial(in_sequence, session, frames * 5)


@contextmanager
def _deletes(address: Address, top: bytes, count: int) -> Iterator[Job]:
    parts = batches(children_of(top, count), 1000)
    frames = [multi(Op(Opcode.DELETE, DeleteRequest(path, -1)) for path in paths) for paths in parts]
    with filled(address, top, count) as session:
        yield partial(pipeline, session, frames)


@contextmanager
def _sets(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with filled(address, top, 0) as session:
        yield partial(pipeline, session, [set_request(1, top, _VALUE)] * count)


@contextmanager
def _large_gets(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with filled(address, top, 0, bytes(1_000_000)) as session:
        yield partial(pipeline, session, [read_request(1, Opcode.GET_DATA, top)] * count)


@contextmanager
def _large_sets(address: Address, top: bytes, count: int) -> Iterator[Job]:
    work = partial(pipeline, frames=[set_request(1, top, bytes(1_000_000))] * count)
    with filled(address, top, 0), crowd(address, _WRITERS, work) as job:
        yield job


@contextmanager
def _long_acl(address: Address, top: bytes, count: int) -> Iterator[Job]:
    networks = [Acl(ALL, "ip", f"10.{number >> 8}.{number & 255}.0/24") for number in range(limits.ACL_ENTRIES_MAX - 1)]
    cycle = [set_request(1, top, _VALUE), request(1, Opcode.GET_ACL, text(top))]
    with filled(address, top, 0) as session:
        in_sequence(session, [request(1, Opcode.SET_ACL, SetAclRequest(top, (*networks, *OPEN_ACL), -1).encode())])
        yield partial(pipeline, session, cycle * count)


def _copy(top: bytes, session: UnmeasuredSession) -> None:
    """Read a mirror until it is current, and close it."""
    unanswered, status = 1, Status.PARTIAL
    session.sock.sendall(request(1, MIRROR, MirrorRequest(Verb.OPEN, 1, path=top).encode()))
    while unanswered or status is not Status.CURRENT:
        xid, error, body = session.receive()
        if xid != XID_MIRROR:
            unanswered -= 1
        elif status is not Status.CURRENT:
            status = Status(HEAD.unpack_from(body)[1])
            verb = Verb.CLOSE if status is Status.CURRENT else Verb.MORE
            session.sock.sendall(request(1, MIRROR, MirrorRequest(verb, 1, taken_bytes=len(body)).encode()))
            unanswered += 1
        if error or status > Status.CURRENT:
            raise LoadError(f"a mirror failed with error {error} and status {status.name}")


@contextmanager
def _mirrors(address: Address, top: bytes, count: int) -> Iterator[Job]:
    with filled(address, top, count, _VALUE), crowd(address, _MIRRORS, partial(_copy, top)) as job:
        yield job


LOADS = {
    "idle": HeavyLoad("nothing, for {:,} ms", 2_000, _idle),
    "ephemerals": HeavyLoad("a session with {:,} ephemerals ends", 100_000, _ephemerals),
    "listings": HeavyLoad(f"{_LISTERS} clients add a child to {{:,}} and list them, twice", 100_000, _listings),
    "counts": HeavyLoad("300 pipelined counts of {:,} znodes", 100_000, _counts),
    "watches": HeavyLoad("{:,} watches are set and dropped, twice", 500_000, _watches),
    "report": HeavyLoad("`wchp` lists {:,} watches", 500_000, _watch_report),
    "watchers": HeavyLoad("{:,} clients watch five sets", 5_000, _watchers),
    "herd": HeavyLoad("{:,} clients create a znode at once, five times", 5_000, _herd),
    "multis": HeavyLoad("ten multis of {:,} operations", 10_000, _multis),
    "deletes": HeavyLoad("pipelined multis delete {:,} znodes, 1,000 each", 200_000, _deletes),
    "sets": HeavyLoad("{:,} pipelined sets", 100_000, _sets),
    "gets": HeavyLoad("{:,} pipelined gets of 1 MB", 1_000, _large_gets),
    "values": HeavyLoad(f"{_WRITERS} clients pipeline {{:,}} sets of 1 MB each", 10, _large_sets),
    "acl": HeavyLoad(f"{{:,}} pipelined sets and getACLs, with {limits.ACL_ENTRIES_MAX:,} entries", 2_000, _long_acl),
    "mirrors": HeavyLoad(f"{_MIRRORS} mirrors copy {{:,}} znodes", 10_000, _mirrors, is_ours_only=True),
}
