"""A client session whose workers play a script. It does no I/O: the caller passes bytes in, and sends what it gets.

A worker is a generator that yields a request and is sent the reply. It shares the machine with the server, so it
decodes only what the next request needs. Replies come in request order, so every request has the same xid.
"""

import random
import struct
from collections import defaultdict, deque
from collections.abc import Collection, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from time import perf_counter

from tools.bench.workloads.script import UNIQUE_BYTES, Kind, Script, Step
from tools.harness import load_requests as requests
from tools.harness.load import NO_NODE, LoadError, check_session
from tools.harness.load_requests import REPLY_HEADER_BYTES, SEQUENCE_DIGITS, STAT_BYTES

_INT = struct.Struct(">i")
_SIZE_AND_XID = struct.Struct(">ii")
_SIZE_AND_ERROR = struct.Struct(">i12xi")
_EVENT_XID = -1
_EVENT_PATH = slice(REPLY_HEADER_BYTES + 12, None)
_ERROR, _OK = slice(REPLY_HEADER_BYTES - 4, REPLY_HEADER_BYTES), bytes(4)
_VERSION = slice(32 - STAT_BYTES, 36 - STAT_BYTES)
_FAILED_RESULT = b"\xff\xff\xff\xff\0"  # A multi reports errors in its results' headers, as type -1 and not `done`.

Worker = Generator[bytes, bytes]


@dataclass(slots=True)
class Counts:
    """What the sessions of one load have completed: cycles, and a histogram of the requests' latencies in µs."""

    cycles: int = 0
    latencies_us: dict[int, int] = field(default_factory=lambda: defaultdict(int))


class ScriptSession:
    """One connection's session. Call `open`, `start`, `stop` and `close`, and `receive` while `is_busy`.

    Attributes:
        needs_connection: whether the bytes that were just returned are for a new connection. The caller resets it.
    """

    def __init__(self, script: Script, workers: range, counts: Counts, run_id: int = 0) -> None:
        """`run_id` goes into unique names, so that they differ from what an aborted run has left."""
        if script.reconnects and len(workers) > 1:
            raise LoadError("a script that reconnects takes one worker a connection")
        self.needs_connection = False
        self._script = script
        self._numbers = workers
        self._counts = counts
        self._run_id = run_id
        self._is_stopping = False
        self._partial = b""
        self._in_flight: deque[tuple[Worker, float]] = deque()
        self._workers: dict[int, Worker] = {}
        self._watching: dict[bytes, Worker] = {}

    @property
    def is_busy(self) -> bool:
        """Whether a worker waits for a reply or for a watch event."""
        return bool(self._in_flight or self._watching)

    def open(self) -> bytes:
        """Return the ConnectRequest. The script's `session:` part follows its response."""
        return self._begin([self._open()])

    def start(self) -> bytes:
        """Return the first request of each worker."""
        self._workers = {number: self._work(number) for number in self._numbers}
        return self._begin(self._workers.values())

    def stop(self) -> None:
        """Have each worker end after its current cycle, so that it leaves no znodes behind."""
        self._is_stopping = True

    def close(self) -> bytes:
        """Return the request that closes the session."""
        return self._begin([_call(requests.request(1, requests.CLOSE_SESSION), "closeSession")])

    def _begin(self, workers: Iterable[Worker]) -> bytes:
        self._in_flight.extend((worker, perf_counter()) for worker in workers)
        return b"".join(next(worker) for worker in workers)

    def receive(self, data: bytes, received_s: float) -> bytes:
        """Take the server's bytes, and return the next requests. Raise LoadError if a request has failed."""
        data = self._partial + data
        in_flight, latencies_us, sent_s = self._in_flight, self._counts.latencies_us, perf_counter()
        start, length, frames = 0, len(data), []
        while start + _SIZE_AND_XID.size <= length:
            size, xid = _SIZE_AND_XID.unpack_from(data, start)
            end = start + 4 + size
            if end > length:
                break
            reply, start = data[start:end], end
            if xid != _EVENT_XID:
                worker, began_s = in_flight.popleft()
                latencies_us[int((received_s - began_s) * 1e6)] += 1
            elif self._watching and reply[_EVENT_PATH] in self._watching:
                worker = self._watching.pop(reply[_EVENT_PATH])
            else:
                continue
            try:
                frame = worker.send(reply)
            except StopIteration:
                continue
            if frame:
                frames.append(frame)
                in_flight.append((worker, sent_s))
        self._partial = data[start:]
        return b"".join(frames)

    def _open(self) -> Worker:
        check_session((yield requests.connect_request()))
        for frame in (*self._script.logins, *self._script.watches):
            yield from _call(frame, "session:")

    def _work(self, number: int) -> Worker:
        script, counts, draw = self._script, self._counts, random.Random(number).getrandbits
        values, randoms, created = script.values_of(number), tuple(script.randoms.items()), b""
        unique = b"%08x-%05x-" % (self._run_id, number)
        unique += b"%%0%dx" % (UNIQUE_BYTES - len(unique))
        while not self._is_stopping:
            drawn = draw(62)
            values[b"unique"] = unique % drawn
            for name, (offset, bound) in randoms:
                values[name] = (drawn + offset) % bound
            for step in script.cycle:
                reply = yield step.template % values
                kind = step.kind
                if reply[_ERROR] != _OK or (kind is Kind.MULTI and _FAILED_RESULT in reply):
                    if not step.may_fail:
                        raise _failure(step.where, reply)
                elif kind is Kind.GET:
                    values[b"version"] = reply[_VERSION]
                elif step.created:
                    values[b"created"] = created = reply[step.created]
                elif kind is Kind.WAIT:
                    yield from self._wait_for_lock(number, step, step.template % values, created, reply)
                elif kind is Kind.RECONNECT:
                    self.needs_connection = True
                    yield from self._open()
            counts.cycles += 1

    def _wait_for_lock(self, number: int, step: Step, listing: bytes, own: bytes, children: bytes) -> Worker:
        """Watch the znode just before `own`, and list the children again when it goes, until there is none."""
        while (name := _predecessor(children, own[-SEQUENCE_DIGITS:])) is not None:
            path = own[: own.rindex(b"/") + 1] + name
            reply = yield requests.read_request(1, requests.GET_DATA, path, watch=True)
            if reply[_ERROR] == _OK:
                self._watching[path] = self._workers[number]
                yield b""
            elif reply[_ERROR] != _INT.pack(NO_NODE):
                raise _failure(step.where, reply)
            children = yield listing
            if children[_ERROR] != _OK:
                raise _failure(step.where, children)


class PlainSession(ScriptSession):
    """A session that takes its requests from one endless sequence. A reply must have one of the `sizes`, if any.

    It counts whole batches, because a worker for each request would cost as much as the server's read.
    """

    def __init__(self, frames: Iterator[bytes], depth: int, counts: Counts, sizes: Collection[int] = ()) -> None:
        super().__init__(Script(), range(depth), counts)
        self._frames, self._sizes = frames, sizes
        self._batches: deque[tuple[float, int]] = deque()  # when each was sent, and how many replies it still lacks

    @property
    def is_busy(self) -> bool:
        return bool(self._in_flight or self._batches)

    def start(self) -> bytes:
        return self._take(len(self._numbers), perf_counter())

    def one_more(self, due_s: float) -> bytes:
        """Return the next request, whose latency counts from `due_s`. No reply leads to another one."""
        self.stop()
        return self._take(1, due_s)

    def _take(self, count: int, sent_s: float) -> bytes:
        self._batches.append((sent_s, count))
        return b"".join(islice(self._frames, count))

    def receive(self, data: bytes, received_s: float) -> bytes:
        if not self._batches:
            return super().receive(data, received_s)
        left = count = self._count_replies(self._partial + data)
        while left > 0:
            sent_s, lacking = self._batches.popleft()
            self._counts.latencies_us[int((received_s - sent_s) * 1e6)] += min(left, lacking)
            if (left := left - lacking) < 0:
                self._batches.appendleft((sent_s, -left))
        return self._take(count, perf_counter()) if count and not self._is_stopping else b""

    def _count_replies(self, data: bytes) -> int:
        start, count, length, sizes, unpack = 0, 0, len(data), self._sizes, _SIZE_AND_ERROR.unpack_from
        while start + REPLY_HEADER_BYTES <= length:
            size, error = unpack(data, start)
            if error:
                raise _failure("the load", data[start:])
            if (size := size + 4) not in sizes and sizes:
                raise LoadError(f"a reply has {size} bytes instead of {' or '.join(map(str, sizes))}")
            if start + size > length:
                break
            start, count = start + size, count + 1
        self._partial = data[start:]
        return count


def _call(frame: bytes, where: str) -> Worker:
    reply = yield frame
    if reply[_ERROR] != _OK:
        raise _failure(where, reply)


def _failure(where: str, reply: bytes) -> LoadError:
    (error,) = _INT.unpack(reply[_ERROR])
    return LoadError(f"{where}: the request failed with error {error}" if error else f"{where}: the multi failed")


def _predecessor(children: bytes, sequence: bytes) -> bytes | None:
    """Return the name with the highest sequence number below `sequence` in a getChildren2 reply, if there is one."""
    found, highest, start, end = None, b"", REPLY_HEADER_BYTES + 4, len(children) - STAT_BYTES
    while start < end:
        stop = start + 4 + _INT.unpack_from(children, start)[0]
        if highest < (other := children[stop - SEQUENCE_DIGITS : stop]) < sequence:
            found, highest = children[start + 4 : stop], other
        start = stop
    return found
