"""Samples the client port's traffic for metrics.

Measuring every request would cost too much. So the port samples one turn of its loop every 50 ms, which is every turn
under light load, and extrapolates to all requests since the previous sample. If a turn has no requests, as when a
client connects, the next turn is sampled instead. Paths are sampled by `replica.load`.
"""

from collections.abc import Sequence
from typing import Final

from zkstore.common.summary import Summary
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

_SAMPLE_INTERVAL_S: Final = 0.05


class Traffic:
    """One port's traffic metrics.

    Attributes:
        received_bytes, replied_bytes: the size of requests and of replies to reads, without TLS overhead.
        reads_ms: the time from the start of a turn until the replies to its reads were sent.
        reply_bytes: the bytes sent to a client in one go. `last_reply_bytes` is the latest value, or -1 if none.
        failed_handshakes: the number of failed TLS handshakes.
        queued_handshakes: the number of TLS handshakes that wait for their turn.
        silent: the number of connections that were closed because they never requested a session.
    """

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._next_sample_s = self._began_s = 0.0
        self._in_bytes = self._out_bytes = 0
        self.queued_handshakes = 0
        self.reset()

    def reset(self) -> None:
        """Reset the counters, for the `srst` command. The replica's stats are reset at the same time."""
        self.received_bytes = self.replied_bytes = 0
        self.failed_handshakes = self.silent = 0
        self.reads_ms = Summary()
        self.reply_bytes = Summary()
        self.last_reply_bytes = -1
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
        last_bytes = 0
        for connection, data in arrived:
            if connection.session_id:
                self._in_bytes += len(data)
                self._out_bytes += connection.out_bytes
                last_bytes = connection.out_bytes
        if last_bytes:
            self.last_reply_bytes = last_bytes
            self.reply_bytes.add(last_bytes)

    def end_turn(self, now_s: float) -> bool:
        """Finish a sample after the replies are sent. Return False if the turn had no requests to sample."""
        stats = self._replica.stats
        requests = stats.requests
        reads = stats.reads
        sampled = requests - self._began_requests
        if sampled <= 0:
            return False
        since_last_sample = requests - self._seen_requests
        self.received_bytes += self._in_bytes * since_last_sample // sampled
        self.replied_bytes += self._out_bytes * since_last_sample // sampled
        if reads > self._seen_reads:
            self.reads_ms.add((now_s - self._began_s) * 1000, reads - self._seen_reads)
        self._seen_requests = requests
        self._seen_reads = reads
        return True
