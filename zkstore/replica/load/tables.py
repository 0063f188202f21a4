"""The load of one period, in tables of bounded size.

A full table keeps the rows with the highest values in each column. It merges the others into coarser rows, such as a
session into its address, so no load is lost from the totals.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import add
from typing import Any, Final, NamedTuple

from zkstore.model import identity_names
from zkstore.replica.connection import ClientConnection
from zkstore.replica.load.patterns import wider

COLUMNS: Final = ("work_ms", "requests", "bytes", "events", "watches")
Usage = tuple[float, ...]
"""The sums of `COLUMNS` over a period. Watches are multiplied by the seconds for which they were held."""
NO_USAGE: Final[Usage] = (0.0,) * len(COLUMNS)

SHORT_SESSIONS: Final = 0
"""The session id of the row that sums up an address's short-lived connections."""
OTHER_SESSIONS: Final = -1
"""The session id of the row that sums up the sessions for which the table has no room."""

_TOP_ROWS: Final = 24  # The rows that are kept for each column.
_LOGINS_MAX: Final = 3  # A row names at most this many of a client's logins.
_IDENTITY_CHARACTERS_MAX: Final = 100


class Client(NamedTuple):
    """A session, or several sessions of one address. Without a host, it stands for all other clients."""

    host: str
    identity: str
    session_id: int
    port: int = 0

    @classmethod
    def of(cls, connection: ClientConnection) -> Client:
        """Return the client at the other end of a connection."""
        host, port = connection.peer
        return cls(host, identity_text(connection), connection.session_id, port if connection.session_id else 0)

    def at_address(self) -> Client:
        """Return the row into which this one is merged."""
        return Client(self.host, self.identity, OTHER_SESSIONS) if self.session_id else self


class Target(NamedTuple):
    """An operation on a znode. A merged row has no `path`, and the row for all other paths has no `pattern` either."""

    pattern: bytes
    operation: str
    path: bytes = b""


OTHER_CLIENTS: Final = Client("", "", OTHER_SESSIONS)
OTHER_PATHS: Final = Target(b"", "")


def identity_text(connection: ClientConnection) -> str:
    """Return the names under which a client has logged in, without its password's hash."""
    if len(connection.identities) == 1:  # The first identity is the client's IP address, not a login.
        return ""
    logins = connection.identities[1 : 1 + _LOGINS_MAX]
    names = [identity_names.identity_text(each) for each in logins]
    return ", ".join(names)[:_IDENTITY_CHARACTERS_MAX]


def plus(first: Usage, second: Usage) -> Usage:
    """Add two usages."""
    return tuple(map(add, first, second, strict=True))


class Table[K: Hashable]:
    """Usage by key. Each of `steps` makes a key coarser, and the last one gives the same key for all."""

    __slots__ = ("_steps", "rows")

    def __init__(self, *steps: Callable[[K], K]) -> None:
        self.rows: dict[K, Usage] = {}
        self._steps = steps

    def add(self, key: K, usage: Usage) -> None:
        """Add to a row."""
        before = self.rows.get(key)
        self.rows[key] = usage if before is None else plus(before, usage)
        if before is None and len(self.rows) > 2 * len(COLUMNS) * _TOP_ROWS:
            self.shrink()

    def merge(self, other: Table[K]) -> None:
        """Add all rows of another table, which another thread may be changing."""
        for key, usage in other.rows.copy().items():
            self.add(key, usage)

    def shrink(self, top_rows: int = _TOP_ROWS) -> None:
        """Merge rows until at most `top_rows` rows per column remain, plus one row that sums up all the others."""
        for coarser in self._steps:
            if len(self.rows) <= len(COLUMNS) * top_rows:
                return
            keys = list(self.rows)
            kept = {at for column in zip(*self.rows.values(), strict=True) for at in _largest(column, top_rows)}
            rows: dict[K, Usage] = {}
            for at, usage in enumerate(self.rows.values()):
                key = keys[at] if at in kept else coarser(keys[at])
                rows[key] = plus(rows[key], usage) if key in rows else usage
            self.rows = rows


def _largest(column: Sequence[float], count: int) -> list[int]:
    """Return the indexes of the `count` largest values, leaving out zeros."""
    ascending = sorted(range(len(column)), key=column.__getitem__)
    return [at for at in ascending[-count:] if column[at]]


def _without_path(target: Target) -> Target:
    return Target(target.pattern, target.operation)


def _clients() -> Table[Client]:
    return Table(Client.at_address, lambda _: OTHER_CLIENTS)


def _paths() -> Table[Target]:
    return Table(_without_path, lambda target: Target(wider(target.pattern), ""), lambda _: OTHER_PATHS)


def _senders() -> Table[tuple[Client, Target]]:
    def without_path(key: tuple[Client, Target]) -> tuple[Client, Target]:
        client, target = key
        return client, _without_path(target)

    def without_session(key: tuple[Client, Target]) -> tuple[Client, Target]:
        client, target = key
        return client.at_address(), target

    return Table(without_path, without_session, lambda _: (OTHER_CLIENTS, OTHER_PATHS))


@dataclass(slots=True, eq=False)
class Period:
    """One server's load during some seconds or a minute.

    Attributes:
        time_ms: its start, by the wall clock.
        clients: each client's usage, counted exactly.
        paths, senders: usage estimated from samples. `senders` tells which client has used which path.
        writes, write_latency_ms: the number of writes, and the sum of their latencies.
        outstanding, connections, znodes: the highest values that were seen.
        cpu_s: the CPU time of the whole process.
    """

    time_ms: int
    duration_ms: int = 0
    clients: Table[Client] = field(default_factory=_clients)
    paths: Table[Target] = field(default_factory=_paths)
    senders: Table[tuple[Client, Target]] = field(default_factory=_senders)
    writes: int = 0
    write_latency_ms: int = 0
    slow_requests: int = 0
    cpu_s: float = 0.0
    outstanding: int = 0
    connections: int = 0
    znodes: int = 0

    @property
    def tables(self) -> tuple[Table[Any], ...]:
        """The three tables."""
        return self.clients, self.paths, self.senders

    def merge(self, other: Period) -> Iterator[None]:
        """Add another period, and yield after each table."""
        for table, more in zip(self.tables, other.tables, strict=True):
            table.merge(more)
            yield
        self.duration_ms += other.duration_ms
        self.writes += other.writes
        self.write_latency_ms += other.write_latency_ms
        self.slow_requests += other.slow_requests
        self.cpu_s += other.cpu_s
        self.outstanding = max(self.outstanding, other.outstanding)
        self.connections = max(self.connections, other.connections)
        self.znodes = max(self.znodes, other.znodes)
