"""What the client port sees of its traffic, for metrics.

Measuring each request would cost too much. So the port samples one turn of its loop every 50 ms, which is every turn
under light load. The sample stands for all requests since the previous one. If a turn has no requests, as when a client
connects, the next turn is sampled instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final

from zkstore.model.record import image_end
from zkstore.net.connection import Connection
from zkstore.replica.state import ReplicaState
from zkstore.summary import Summary
from zkstore.wire.opcodes import WRITES, Opcode

_LOOK_EVERY_S: Final = 0.05
_HEAD: Final = Struct(">iiii")  # a frame's length, xid, opcode, and the length of its path
_WITHOUT_PATH: Final = frozenset({Opcode.MULTI, Opcode.MULTI_READ, Opcode.RECONFIG, Opcode.CLOSE_SESSION, Opcode.PING})
_NAMESPACES_MAX: Final = 100
_NAME_BYTES_MAX: Final = 1_000
_FRAMES_MAX: Final = 4  # of one client, looked at in one turn

OTHERS: Final = "/"
"""Stands for all namespaces after the first hundred; no znode can have this name."""


class Traffic:
    """One port's traffic.

    Attributes:
        received_bytes, answered_bytes: of requests and of answers to reads, without what TLS puts around them.
        reads_ms: from the beginning of a turn until the answers to its reads were sent.
        answer_bytes: what was answered to a client at once; `last_answer_bytes` is the newest, -1 before there is one.
        read_bytes, written_bytes: by the first part of the znode's path.
        request: what a client has asked last, as it was before TLS, in a turn that is looked at.
        failed_handshakes: of TLS.
        silent: connections that were closed because they never asked for a session.
    """

    def __init__(self, replica: ReplicaState) -> None:
        self.request = b""
        self._replica = replica
        self._look_again_s = self._began_s = 0.0
        self._in_bytes = self._out_bytes = 0
        self.reset()

    def reset(self) -> None:
        """Start the counters again, as the word srst asks. The replica's figures are reset at the same time."""
        self.received_bytes = self.answered_bytes = 0
        self.failed_handshakes = self.silent = 0
        self.reads_ms = Summary()
        self.answer_bytes = Summary()
        self.last_answer_bytes = -1
        self.read_bytes: dict[str, Summary] = {}
        self.written_bytes: dict[str, Summary] = {}
        self._began_requests = self._seen_requests = self._seen_reads = 0

    def is_look_due(self, now_s: float) -> bool:
        """Whether the next turn is to be looked at."""
        if now_s < self._look_again_s:
            return False
        self._look_again_s = now_s + _LOOK_EVERY_S
        return True

    def begin_turn(self, now_s: float) -> None:
        """Requests have arrived."""
        self._began_s = now_s
        self._began_requests = self._replica.figures.requests
        self._in_bytes = self._out_bytes = 0

    def look(self, arrived: Sequence[tuple[Connection, bytes]]) -> None:
        """Look at clients that were served together, and whose answers are not sent yet.

        A client without a session is opening one, or sends a four-letter word, whose answer may be longer than all
        others.
        """
        arrived = [each for each in arrived if each[0].conversation.session_id]
        for connection, data in arrived:
            self._in_bytes += len(data)
            self._out_bytes += connection.conversation.out_bytes
        if arrived:
            connection, data = arrived[-1]
            if connection.channel is None:
                self.request = data
            if connection.conversation.out_bytes:
                self.last_answer_bytes = connection.conversation.out_bytes
                self.answer_bytes.add(self.last_answer_bytes)

    def end_turn(self, now_s: float) -> bool:
        """All answers that were ready are sent. False if the turn had no requests, and so gave no sample."""
        figures = self._replica.figures
        requests, reads = figures.requests, figures.reads
        looked_at = requests - self._began_requests
        if looked_at <= 0:
            return False
        times = requests - self._seen_requests
        self.received_bytes += self._in_bytes * times // looked_at
        self.answered_bytes += self._out_bytes * times // looked_at
        if reads > self._seen_reads:
            self.reads_ms.add((now_s - self._began_s) * 1000, reads - self._seen_reads)
        self._note_paths(self.request, times)
        self._seen_requests, self._seen_reads = requests, reads
        return True

    def _note_paths(self, data: bytes, times: int) -> None:
        """Count bytes by namespace; the first requests stand for all."""
        starts: list[int] = []
        at = 0
        while len(data) - at >= _HEAD.size and len(starts) < _FRAMES_MAX:
            starts.append(at)
            at += 4 + max(0, _HEAD.unpack_from(data, at)[0])
        for number, start in enumerate(starts):
            share = (times + number) // len(starts)
            if share:
                self._note_path(data, start, share)

    def _note_path(self, data: bytes, start: int, times: int) -> None:
        length, _, opcode, path_length = _HEAD.unpack_from(data, start)
        start += _HEAD.size
        path = data[start : start + path_length]
        if opcode in _WITHOUT_PATH or len(path) != path_length or path[:1] != b"/":
            return
        name = path[1:].partition(b"/")[0][:_NAME_BYTES_MAX].decode("utf-8", "replace")
        if opcode in WRITES:
            by_name, size = self.written_bytes, length
        else:
            record = self._replica.tree.records.get(path)
            by_name, size = self.read_bytes, path_length + (image_end(record) if record is not None else 0)
        if name not in by_name and len(by_name) >= _NAMESPACES_MAX:
            name = OTHERS
        by_name.setdefault(name, Summary()).add(size, times)
