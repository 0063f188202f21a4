"""Accounts for one server's load by client and by path, and keeps the last seconds and each minute of the last hour.

Each connection has exact counters. Every two seconds a job (`turns`) reads them, and closes the current period. A
connection that ends is read at once. Paths are estimated from samples of the requests, the events and the watches.

A `Usage` is a tuple of work in ms, requests, bytes, events and watch-seconds (`tables.COLUMNS`).
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from heapq import nlargest
from itertools import islice
from typing import Final, NamedTuple, Protocol, final

from zkstore.common.summary import Summary
from zkstore.model.record import image_end
from zkstore.model.tree import Tree
from zkstore.model.watches import Watches
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import WRITES
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.turns import Turns
from zkstore.replica.load.patterns import PATH_BYTES_MAX, Patterns, shortened
from zkstore.replica.load.sampling import Part, Sampler, parts_of
from zkstore.replica.load.slow_log import SlowLog, SlowRequest, describe
from zkstore.replica.load.tables import COLUMNS, NO_USAGE, SHORT_SESSIONS, Client, Period, Target, Usage, identity_text
from zkstore.replica.mirrors import Mirrors
from zkstore.replica.stats import Stats
from zkstore.replica.waiting import Deferred

PERIOD_MS: Final = 2_000
RECENT_MS: Final = 10_000
MINUTE_MS: Final = 60_000
MINUTES: Final = 60
NAMESPACES_MAX: Final = 100
OTHERS: Final = "/"
"""The label for all namespaces after the first hundred. No znode can have this name."""

_CONNECTIONS_PER_MS: Final = 3  # With very many connections, periods are longer, so that reading them costs little.
_CONNECTIONS_PER_SLICE: Final = 128
_SAMPLE_DISTANCE_NS_MAX: Final = 20_000_000
_SAMPLE_DISTANCE_EVENTS_MAX: Final = 80_000
_WATCH_SAMPLES: Final = 100
_SHORT_WORK_NS_MAX: Final = 5_000_000  # A short connection with more work than this gets a row of its own.
_SHORT_CLIENTS_MAX: Final = 128  # The sums of short connections go into the table once this many clients have some.
_TOP_ROWS_OF_MINUTE: Final = 12  # The tables of a past minute keep this many rows for each column.
_SLOWEST_OF_MINUTE: Final = 20
_NS_PER_MS: Final = 1e6


class Accounted(Protocol):
    """The part of a replica whose load is accounted for."""

    now_ms: int
    time_ms: int
    tree: Tree
    turns: Turns
    stats: Stats
    watches: Watches[ClientConnection]
    mirrors: Mirrors
    connections: dict[ClientConnection, None]


class Minute(NamedTuple):
    """A minute of the wall clock, and its slowest requests."""

    period: Period
    slowest: list[SlowRequest]


@dataclass(slots=True)
class _ShortUsage:
    """The total usage of one client's short-lived connections."""

    work_ns: int = 0
    requests: int = 0
    transferred_bytes: int = 0
    events: int = 0


class Namespaces:
    """The sampled bytes of reads and writes by namespace, which is a path's first name, for ZooKeeper's metrics."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Discard all counts, for the `srst` command."""
        self.read_bytes: dict[str, Summary] = {}
        self.written_bytes: dict[str, Summary] = {}
        self._remainder = 0.5  # Summaries count whole operations, so fractions carry over to the next sample.

    def add(self, opcode: int, path: bytes, times: float, size: int, sent: int, records: Mapping[bytes, bytes]) -> None:
        """Count an operation of a request with `opcode`.

        The sample stands for `times` operations.
        `size` is the operation's share of the request's bytes, and `sent` is its share of the reply's bytes.
        """
        whole, self._remainder = divmod(self._remainder + times, 1)
        if not whole:
            return
        if opcode in WRITES:
            by_name = self.written_bytes
        elif len(path) > PATH_BYTES_MAX:  # The path was truncated, so its znode cannot be looked up.
            by_name, size = self.read_bytes, size + sent
        else:
            # A read counts as the path, plus the znode's data and Stat.
            by_name, size = self.read_bytes, len(path) + (image_end(records[path]) if path in records else 0)
        # `/app/jobs` gives `app`. Sampling has appended a `*` to the path of a sequential create.
        name = path.removesuffix(b"*")[1:].partition(b"/")[0].decode("utf-8", "replace")
        if name not in by_name and len(by_name) >= NAMESPACES_MAX:
            name = OTHERS
        by_name.setdefault(name, Summary()).add(size, int(whole))


@compiled
@final
class Load:
    """One server's load. Periods end only if the server calls `tick`.

    Attributes:
        requests: samples requests by `Turns.work_ns`. The request path calls `sample_request` when that is due.
        recent: the periods of the last seconds, oldest first. They do not change any more.
        minutes: the minutes of the last hour, oldest first. The last minute is still growing.
    """

    __slots__ = (
        "_event_count", "_events", "_figures", "_is_closing", "_open", "_opened_ms", "_replica", "_short", "_slowest",
        "_watch_credit", "minutes", "namespaces", "patterns", "recent", "requests", "slow",
    )  # fmt: skip

    def __init__(self, replica: Accounted) -> None:
        self._replica = replica
        self.requests: Sampler = Sampler(_SAMPLE_DISTANCE_NS_MAX)
        self._events: Sampler = Sampler(_SAMPLE_DISTANCE_EVENTS_MAX)
        self._event_count: i64 = 0
        self._watch_credit = 0  # The number of watches skipped since the last sampled one.
        self.slow: SlowLog = SlowLog()
        self.patterns = Patterns()
        self.namespaces = Namespaces()
        self.recent: tuple[Period, ...] = ()
        self.minutes: tuple[Minute, ...] = ()
        self._open = Period(replica.time_ms)
        self._opened_ms = replica.now_ms
        self._short: dict[tuple[str, str], _ShortUsage] = {}  # by host and identity
        self._slowest: list[SlowRequest] = []
        self._figures = (0, 0, 0)  # The totals of writes, their latency and slow requests when the last period ended.
        self._is_closing = False

    # --- paths ------------------------------------------------------------------------------------

    def sample_request(self, connection: ClientConnection, opcode: int, body: Reader, begin_ns: int, sent: int) -> None:
        """Sample a request that has just run. Its work began at `begin_ns`, and it queued `sent` bytes of reply."""
        replica = self._replica
        weight = self.requests.weigh(begin_ns, replica.turns.work_ns)
        if not weight:
            return
        work_ms = (replica.turns.work_ns - begin_ns) / _NS_PER_MS
        size = body.remaining
        if not sent and connection.waiting:
            last = connection.waiting[-1]
            if type(last) is Deferred:  # The reply is not built yet, so its estimate counts.
                sent = last.reply_bytes

        parts = parts_of(opcode, body)
        client = Client.of(connection)
        count = sum([part.times for part in parts])
        # One operation's share of the request, including its opcode and xid, and its share of the reply.
        part_bytes = round((4 + connection.xid_bytes + size) / count), round(sent / count)
        for part in self.requests.thin(parts, weight):
            share = weight * part.times / count
            self._add(client, part, (share * work_ms, share * count, share * (size + sent), 0, 0))
            if part.path:
                self.namespaces.add(opcode, part.path, share * count, *part_bytes, replica.tree.records)
        if work_ms >= self.slow.threshold_ms and not connection.waiting:
            self.slow.add_long_step(connection, parts[0], size, int(work_ms), replica.now_ms)

    def on_long_read(self, connection: ClientConnection, started_ms: int, begun_ms: int, work_ns: int) -> None:
        """Account for the work that a read still needed after its connection's turn had ended.

        The read is `connection.stats.last_request`. It was queued at `started_ms`, and its work began at `begun_ms`.
        """
        if frame := connection.stats.last_request:
            part, _ = describe(connection, frame)
            self._add(Client.of(connection), part, (work_ns / _NS_PER_MS, 0, 0, 0, 0))
            now_ms = self._replica.now_ms
            if now_ms - started_ms >= self.slow.threshold_ms:
                self.slow.add_read(connection, frame, started_ms, begun_ms, now_ms)

    @compiled
    def on_event(self, path: bytes, watchers: i64, frame_bytes: i64) -> None:
        """Count an event that is sent to `watchers` clients."""
        self._event_count += watchers
        if watchers and self._event_count >= self._events.due:
            count = watchers * self._events.weigh(self._event_count - watchers, self._event_count)
            if count:
                self._add(None, Part("event", shortened(path)), (0, 0, count * frame_bytes, count, 0))

    def adapt(self, elapsed_s: float) -> None:
        """Adapt the sampling to the load since the last call."""
        self.requests.adapt(elapsed_s)
        self._events.adapt(elapsed_s)

    def _add(self, client: Client | None, part: Part, usage: Usage) -> None:
        target = Target(self.patterns.fold(part.path), part.operation, part.path)
        if part.path:
            self._open.paths.add(target, usage)
        if client is not None:
            self._open.senders.add((client, target), usage)

    # --- clients ----------------------------------------------------------------------------------

    @compiled
    def on_closed(self, connection: ClientConnection) -> None:
        """Account for a connection that has ended.

        There can be thousands of short connections, so their usage is only summed by host and identity.
        """
        # A connection is not short if it was open at the end of a period, or has done much work.
        if connection.stats.counted is not None or connection.stats.work_ns > _SHORT_WORK_NS_MAX:
            self._read(connection, 0.0)
            return

        host, _ = connection.peer
        identity = "" if len(connection.identities) == 1 else identity_text(connection)
        key = host, identity
        sums = self._short.get(key)
        if sums is None:
            if len(self._short) >= _SHORT_CLIENTS_MAX:
                self._add_short()
            sums = self._short[key] = _ShortUsage()
        sums.work_ns += connection.stats.work_ns
        sums.requests += connection.stats.received
        sums.transferred_bytes += connection.stats.transferred_bytes
        sums.events += connection.stats.events

    def _add_short(self) -> None:
        for (host, identity), sums in self._short.items():
            usage = (sums.work_ns / _NS_PER_MS, sums.requests, sums.transferred_bytes, sums.events, 0)
            self._open.clients.add(Client(host, identity, SHORT_SESSIONS), usage)
        self._short = {}

    def _read(self, connection: ClientConnection, watch_seconds: float) -> Usage:
        """Add a connection's usage since it was last read to its row, and return it."""
        stats = connection.stats
        work_ns, received, size, events = stats.counted or (0, 0, 0, 0)
        stats.counted = stats.work_ns, stats.received, stats.transferred_bytes, stats.events
        usage = (
            (stats.work_ns - work_ns) / _NS_PER_MS,
            stats.received - (received if received <= stats.received else 0),  # crst resets this counter.
            stats.transferred_bytes - size,
            stats.events - events,
            watch_seconds,
        )
        if not any(usage):
            return NO_USAGE
        self._open.clients.add(Client.of(connection), usage)
        return usage

    def rates_of(self, connection: ClientConnection) -> dict[str, float]:
        """Return a connection's usage per second in the last period. Any thread may call this."""
        return per_second(connection.stats.usage or NO_USAGE, self.recent[-1].duration_ms if self.recent else 0)

    def _sample_watches(self, connection: ClientConnection, distance: int, seconds: float) -> int:
        """Sample a connection's watches, and return their number.

        Across all connections, one watch in every `distance` is sampled.
        """
        count = 0
        for held, some in self._replica.watches.held_by(connection):
            count += held
            wanted, self._watch_credit = divmod(self._watch_credit + held, distance)
            paths = _spread(some, min(wanted, _WATCH_SAMPLES))
            for path in paths:
                usage = (0, 0, 0, 0, wanted * distance * seconds / len(paths))
                self._add(Client.of(connection), Part("watch", shortened(path)), usage)
        return count

    # --- periods ----------------------------------------------------------------------------------

    def tick(self, outstanding: int, cpu_s: float) -> list[SlowRequest]:
        """Start closing the period if it is due, and return the new slow requests.

        `cpu_s` is the CPU time used since the last call.
        """
        replica = self._replica
        period = self._open
        period.cpu_s += cpu_s
        period.outstanding = max(period.outstanding, outstanding)
        period.connections = max(period.connections, len(replica.connections))
        if slow := self.slow.tick(replica.now_ms, replica.time_ms):
            self._slowest = _slowest([*self._slowest, *slow])
        period_ms = max(PERIOD_MS, len(replica.connections) // _CONNECTIONS_PER_MS)
        if replica.now_ms - self._opened_ms >= period_ms and not self._is_closing:
            self._is_closing = True
            replica.turns.start(self._close_period(), first_ns=0)
        return slow

    def _close_period(self) -> Iterator[None]:
        replica = self._replica
        duration_ms = replica.now_ms - self._opened_ms
        self._opened_ms = replica.now_ms
        seconds = duration_ms / 1000
        distance = 1 + replica.watches.watch_count // _WATCH_SAMPLES
        for number, connection in enumerate(list(replica.connections), 1):
            if connection in replica.connections:
                watches = self._sample_watches(connection, distance, seconds) + replica.mirrors.count_of(connection)
                connection.stats.usage = self._read(connection, watches * seconds)
                if not connection.out and not connection.waiting:
                    connection.stats.last_request = b""
            if not number % _CONNECTIONS_PER_SLICE:
                yield
        self._add_short()

        period, self._open = self._open, Period(replica.time_ms)
        period.duration_ms = duration_ms
        period.znodes = len(replica.tree.records)
        figures = replica.stats.update_count, replica.stats.update_total_ms, self.slow.count
        period.writes, period.write_latency_ms, period.slow_requests = (
            max(0, now - before) for now, before in zip(figures, self._figures, strict=True)
        )
        self._figures = figures
        self.adapt(seconds)
        recent_count = max(1, round(RECENT_MS / duration_ms))
        self.recent = (*self.recent, period)[-recent_count:]
        yield
        yield from self._add_to_minute(period)
        self._is_closing = False

    def _add_to_minute(self, period: Period) -> Iterator[None]:
        minutes = self.minutes
        middle_ms = self._replica.time_ms - period.duration_ms // 2
        start_ms = middle_ms - middle_ms % MINUTE_MS
        if not minutes or minutes[-1].period.time_ms != start_ms:
            if minutes:
                for table in minutes[-1].period.tables:
                    table.shrink(_TOP_ROWS_OF_MINUTE)
                    yield
            # The wall clock may have been set, in either direction.
            kept = [each for each in minutes if 0 < start_ms - each.period.time_ms <= MINUTES * MINUTE_MS]
            self.minutes = (*kept, Minute(Period(start_ms), []))
        minute = self.minutes[-1]
        minute.slowest[:] = _slowest([*minute.slowest, *self._slowest])
        self._slowest = []
        for _ in minute.period.merge(period):
            yield


def per_second(usage: Usage, duration_ms: int) -> dict[str, float]:
    """Return the rates of a period's usage by their names, and the mean number of watches."""
    factor = 1000 / duration_ms if duration_ms else 0.0
    return {name: round(value * factor, 4) for name, value in zip(COLUMNS, usage, strict=True)}


def _spread(paths: Collection[bytes], count: int) -> list[bytes]:
    """Return up to `count` of the paths, evenly spaced."""
    if not count:
        return []
    step = max(1, len(paths) // count)
    return list(islice(paths, step // 2, step * count, step))


def _slowest(entries: list[SlowRequest]) -> list[SlowRequest]:
    return nlargest(_SLOWEST_OF_MINUTE, entries, key=lambda entry: entry.duration_ms)


use_compiled(__name__)
