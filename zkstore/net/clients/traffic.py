"""Samples the client port's traffic for metrics.

Measuring every request would cost too much. So the port samples one turn of its loop every 50 ms, which is every turn
under light load, and extrapolates to all requests since the previous sample. If a turn has no requests, as when a
client connects, the next turn is sampled instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final

from zkstore.common.summary import Summary
from zkstore.model.record import image_end
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.replica.connection import ClientConnection
from zkstore.replica.load.sampling import MULTIS, parts_of
from zkstore.replica.state import ReplicaState

_SAMPLE_INTERVAL_S: Final = 0.05
# By the size of the xid, which is skipped: a frame's length, its opcode, and the length of its path.
_HEADS: Final = {4: Struct(">i4xii"), 8: Struct(">i8xii")}
_WITHOUT_PATH: Final = frozenset({Opcode.RECONFIG, Opcode.CLOSE_SESSION, Opcode.PING})
_NAMESPACES_MAX: Final = 100
_NAME_BYTES_MAX: Final = 1_000
_FRAMES_MAX: Final = 4  # the most frames of one client that a sample inspects

OTHERS: Final = "/"
"""The label for all namespaces after the first hundred. No znode can have this name."""


class Traffic:
    """One port's traffic metrics.

    Attributes:
        received_bytes, replied_bytes: the size of requests and of replies to reads, without TLS overhead.
        reads_ms: the time from the start of a turn until the replies to its reads were sent.
        reply_bytes: the bytes sent to a client in one go. `last_reply_bytes` is the latest value, or -1 if none.
        read_bytes, written_bytes: keyed by namespace, which is the first component of a znode's path.
        request: the plaintext of the last request in a sampled turn.
        failed_handshakes: the number of failed TLS handshakes.
        silent: the number of connections that were closed because they never requested a session.
    """

    def __init__(self, replica: ReplicaState) -> None:
        self.request = b""
        self._head = _HEADS[4]  # the layout of `request`
        self._replica = replica
        self._next_sample_s = self._began_s = 0.0
        self._in_bytes = self._out_bytes = 0
        self.reset()

    def reset(self) -> None:
        """Reset the counters, for the `srst` command. The replica's stats are reset at the same time."""
        self.received_bytes = self.replied_bytes = 0
        self.failed_handshakes = self.silent = 0
        self.reads_ms = Summary()
        self.reply_bytes = Summary()
        self.last_reply_bytes = -1
        self.read_bytes: dict[str, Summary] = {}
        self.written_bytes: dict[str, Summary] = {}
        self._began_requests = self._seen_requests = self._seen_reads = 0

    def is_sample_due(self, now_s: float) -> bool:
        """Return whether to sample the next turn."""
        if now_s < self._next_sample_s:
            return False
        self._next_sample_s = now_s + _SAMPLE_INTERVAL_S
        return True

    def begin_turn(self, now_s: float) -> None:
        """Start a sample, before the turn's requests are processed."""
        self._began_s = now_s
        self._began_requests = self._replica.stats.requests
        self._in_bytes = self._out_bytes = 0

    def sample(self, arrived: Sequence[tuple[ClientConnection, bytes]]) -> None:
        """Sample a batch of clients after their requests are processed, and before their replies are sent.

        Clients without a session are skipped. They are opening one or sending a four-letter word, whose reply may be
        larger than all others.
        """
        arrived = [each for each in arrived if each[0].session_id]
        for connection, data in arrived:
            self._in_bytes += len(data)
            self._out_bytes += connection.out_bytes
        if arrived:
            connection, self.request = arrived[-1]
            self._head = _HEADS[connection.xid_bytes]
            if connection.out_bytes:
                self.last_reply_bytes = connection.out_bytes
                self.reply_bytes.add(self.last_reply_bytes)

    def end_turn(self, now_s: float) -> bool:
        """Finish a sample after the replies are sent. Return False if the turn had no requests to sample."""
        stats = self._replica.stats
        requests, reads = stats.requests, stats.reads
        sampled = requests - self._began_requests
        if sampled <= 0:
            return False
        times = requests - self._seen_requests
        self.received_bytes += self._in_bytes * times // sampled
        self.replied_bytes += self._out_bytes * times // sampled
        if reads > self._seen_reads:
            self.reads_ms.add((now_s - self._began_s) * 1000, reads - self._seen_reads)
        self._count_paths(self.request, times)
        self._seen_requests, self._seen_reads = requests, reads
        return True

    def _count_paths(self, data: bytes, times: int) -> None:
        """Count bytes by namespace, extrapolating from the first few requests in `data`."""
        starts: list[int] = []
        at = 0
        while len(data) - at >= self._head.size and len(starts) < _FRAMES_MAX:
            starts.append(at)
            at += 4 + max(0, self._head.unpack_from(data, at)[0])
        for number, start in enumerate(starts):
            share = (times + number) // len(starts)
            if share:
                self._count_path(data, start, share)

    def _count_path(self, data: bytes, start: int, times: int) -> None:
        length, opcode, path_length = self._head.unpack_from(data, start)
        start += self._head.size
        if opcode in MULTIS:
            parts = parts_of(opcode, Reader(data, start - 4, min(len(data), start - self._head.size + 4 + length)))
            count = sum(part.times for part in parts)
            for part in parts:
                self._count(opcode, part.path.removesuffix(b"*"), round(length / count), round(times * part.times))
        elif opcode not in _WITHOUT_PATH and len(path := data[start : start + path_length]) == path_length:
            self._count(opcode, path, length, times)

    def _count(self, opcode: int, path: bytes, length: int, times: int) -> None:
        if path[:1] != b"/":
            return
        name = path[1:].partition(b"/")[0][:_NAME_BYTES_MAX].decode("utf-8", "replace")
        if opcode in WRITES:
            by_name, size = self.written_bytes, length
        else:
            record = self._replica.tree.records.get(path)
            by_name, size = self.read_bytes, len(path) + (image_end(record) if record is not None else 0)
        if name not in by_name and len(by_name) >= _NAMESPACES_MAX:
            name = OTHERS
        by_name.setdefault(name, Summary()).add(size, times)
