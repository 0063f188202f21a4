"""The replica's counters, for four-letter words and metrics. No decision depends on them."""

from dataclasses import dataclass, field
from typing import Final, final

from zkstore.common.summary import Summary
from zkstore.model.watches import EventType
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.replica.connection import ClientConnection

_UNKNOWN: Final = int(Opcode.ERROR)
_FIRST: Final = int(min(Opcode))
_LAST: Final = int(max(Opcode))
_QUOTA_NAMES_MAX: Final = 10_000


@compiled
@final
@dataclass(slots=True, eq=False)
class Stats:
    """Counters since startup or the last `reset`, like ZooKeeper's ServerStats and ServerMetrics.

    A read is served in the loop iteration in which it arrives, so its latency counts as 0 ms, as it mostly does in
    Apache's server.

    Attributes:
        handshake_packets: packets that precede requests: four-letter words, ConnectRequests and mandatory logins.
        updates_ms: the time from reading a write to replying to it.
        segment_txns: the number of txns in each segment that this server proposed or received.
        segment_bytes: the size of each segment that this server proposed.
        last_segment_bytes: the size of the latest one, or -1 if there is none.
        batching_ms: the time from reading a segment's first write to sealing the segment.
        proposal_ms: the time from a segment's last write to its arrival at a learner. This compares the wall clocks of
            two servers.
        commits: txns committed while this server was the leader.
        quorum_ms: the time from a segment's last write until a quorum had it. Only the leader measures it.
        propagation_ms: the time from a segment's first write until it was applied here. On a learner, this also
            compares two wall clocks.
        quotas_exceeded: writes that this leader refused for a quota, by the first component of the path.
        watchers_notified: the number of watchers of each event, by event type.
        throttle_wait_ms: how long requests waited in the request throttle (`flow.admission`).
        token_deficits: the tokens missing from the connection throttle at each session request.
        non_mtls_local, non_mtls_remote: session requests without a client certificate, from this machine and from
            others.
        requests_delayed, connections_refused: the delays and refusals that an operator's limits have caused
            (`limiter`).
        connections_lost: connections whose clients left without closing their session.
        connection_requests, connections_resumed: session requests, and those among them for an existing session.
        old_servers: Apache servers that are still running although this ensemble has taken over from them.
        digests_compared, digests_differing: comparisons of the tree's digest with an Apache leader's, one per txn.
        ensemble_auth_successes, ensemble_auth_failures, ensemble_auth_skips: results of checking the ensemble name that
            a client expects.
    """

    # `reset` keeps the first three.
    digests_compared: int = 0
    digests_differing: int = 0
    old_servers: int = 0
    connections_rejected: int = 0
    connections_lost: int = 0
    connection_requests: int = 0
    connections_resumed: int = 0
    sessions_expired: int = 0
    sessions_revalidated: int = 0
    requests_queued: int = 0
    requests_throttled: int = 0
    requests_dropped: int = 0
    requests_delayed: int = 0
    connections_refused: int = 0
    auth_failures: int = 0
    large_requests: int = 0
    non_mtls_local: int = 0
    non_mtls_remote: int = 0
    throttle_wait_ms: Summary = field(default_factory=Summary)
    token_deficits: Summary = field(default_factory=Summary)
    ensemble_auth_successes: int = 0
    ensemble_auth_failures: int = 0
    ensemble_auth_skips: int = 0
    ttl_created: int = 0
    ttl_reaped: int = 0
    # Counting in a dict would add a tenth to the cost of each read.
    _by_opcode: list[int] = field(default_factory=lambda: [0] * (_LAST - _FIRST + 1))
    handshake_packets: int = 0
    sent: int = 0
    received: i64 = 0
    proposals: int = 0
    commits: int = 0
    update_count: i64 = 0
    update_total_ms: i64 = 0
    latency_max_ms: i64 = 0
    latency_min_ms: int = 0
    updates_ms: Summary = field(default_factory=Summary)
    segment_txns: Summary = field(default_factory=Summary)
    segment_bytes: Summary = field(default_factory=Summary)
    last_segment_bytes: int = -1
    batching_ms: Summary = field(default_factory=Summary)
    proposal_ms: Summary = field(default_factory=Summary)
    quorum_ms: Summary = field(default_factory=Summary)
    quotas_exceeded: dict[str, int] = field(default_factory=dict)
    propagation_ms: Summary = field(default_factory=Summary)
    watchers_notified: dict[EventType, Summary] = field(default_factory=lambda: {each: Summary() for each in EventType})
    event_bytes: int = 0

    def reset(self) -> None:
        """Reset the counters for the four-letter word srst, except those about digests and other servers."""
        Stats.__init__(self, self.digests_compared, self.digests_differing, self.old_servers)

    @property
    def operations(self) -> dict[int, int]:
        """The number of requests by opcode, with unknown opcodes under ERROR."""
        counts = {int(opcode): self._by_opcode[opcode - _FIRST] for opcode in Opcode}
        counts[_UNKNOWN] += sum(self._by_opcode) - sum(counts.values())
        return counts

    @property
    def requests(self) -> int:
        """The number of requests from clients that have a session."""
        return self.received - self.handshake_packets

    @property
    def pings(self) -> int:
        """The number of pings."""
        return self._by_opcode[Opcode.PING - _FIRST]

    @property
    def reads(self) -> int:
        """The number of requests that are not writes."""
        return self.requests - sum([self._by_opcode[opcode - _FIRST] for opcode in WRITES])

    @property
    def logged(self) -> int:
        """The number of txns that this server proposed or received."""
        return int(self.segment_txns.sum)

    @compiled
    def note_request(self, opcode: i64) -> None:
        """Count a request of a client that has a session."""
        self.received += 1
        index: i64 = (opcode if _FIRST <= opcode <= _LAST else _UNKNOWN) - _FIRST
        self._by_opcode[index] += 1

    @compiled
    def note_update(self, latency_ms: i64) -> None:
        """Count a write that took `latency_ms` from request to reply."""
        self.update_count += 1
        self.update_total_ms += latency_ms
        if latency_ms > self.latency_max_ms:
            self.latency_max_ms = latency_ms
        self.updates_ms.add(latency_ms)

    @compiled
    def note_connect(self, client: ClientConnection, *, is_resumed: bool, deficit: int) -> None:
        """Count a session request. `deficit` is the number of tokens missing from the connection throttle."""
        self.connection_requests += 1
        if is_resumed:
            self.connections_resumed += 1
        self.token_deficits.add(deficit)
        if "x509" not in [scheme for scheme, _ in client.identities]:
            host, _ = client.peer
            if host.startswith("127.") or host in ("::1", ""):
                self.non_mtls_local += 1
            else:
                self.non_mtls_remote += 1

    @compiled
    def note_sealed(self, count: int, size: int, gathering_ms: int) -> None:
        """Count a proposed segment of `count` txns and `size` bytes."""
        self.proposals += count
        self.last_segment_bytes = size
        self.segment_bytes.add(size)
        self.segment_txns.add(count)
        self.batching_ms.add(gathering_ms)

    @compiled
    def note_learned(self, count: int, age_ms: int) -> None:
        """Count a segment of `count` txns from the leader, whose last txn is `age_ms` old."""
        self.segment_txns.add(count)
        self.proposal_ms.add(max(0, age_ms))

    @compiled
    def note_committed(self, count: int, oldest_ms: int, newest_ms: int, *, leads: bool) -> None:
        """Count an applied segment of `count` txns, given the ages of its first and last txn."""
        self.propagation_ms.add(oldest_ms if oldest_ms > 0 else 0)
        if leads:
            self.commits += count
            self.quorum_ms.add(newest_ms if newest_ms > 0 else 0)

    def note_quota(self, path: str) -> None:
        """Count a write to `path` that was refused for a quota."""
        name = path[1:].partition("/")[0]
        # Reinserting moves the name to the end, so the name that is dropped is the one that was counted longest ago.
        self.quotas_exceeded[name] = self.quotas_exceeded.pop(name, 0) + 1
        if len(self.quotas_exceeded) > _QUOTA_NAMES_MAX:
            del self.quotas_exceeded[next(iter(self.quotas_exceeded))]

    @compiled
    def note_event(self, event_type: EventType, watchers: int, frame_bytes: int) -> None:
        """Count a watch event that is sent to `watchers` clients."""
        self.watchers_notified[event_type].add(watchers)
        self.event_bytes += watchers * frame_bytes


use_compiled(__name__)
