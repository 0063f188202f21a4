"""Fake `ServerView`s with the stats recorded from an Apache ZooKeeper 3.8 that had two sessions."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tools.harness.turns import SteppingClock
from zkstore.common.summary import Summary
from zkstore.consensus import membership
from zkstore.consensus.state import LearnerStatus
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import CONFIG
from zkstore.model.tree import Tree
from zkstore.net.clients.traffic import Traffic
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import standalone_member
from zkstore.server.access.digest_users import DigestUsers
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.health.facts import Facts
from zkstore.server.health.warnings import Warnings
from zkstore.server.host.role_metrics import RoleMetrics
from zkstore.server.stats import (
    TRACE_MASK,
    ConnectionStats,
    DirectorySizes,
    EnsembleStats,
    ExpiryBucket,
    LastSnapshot,
    Overview,
    SessionStats,
    WatchTotals,
)
from zkstore.storage.store import HistoryExtent

FIRST, SECOND = 0x100000B5AB00000, 0x100000B5AB00001
EXPIRY_MS = 1_795_352_706_000

MEMBERS = membership.parse(
    "server.1=127.0.0.1:24281:24381:participant\n"
    "server.2=127.0.0.1:24282:24382|[::1]:24284:24384:participant\n"
    "server.3=127.0.0.1:24283:24383:observer\n"
    "version=100000000"
)

ASKING = ConnectionStats("127.0.0.1", 53144, 0, 0, 1, 0, EXPIRY_MS, None)
FIRST_CLIENT = ConnectionStats(
    host="127.0.0.1",
    port=53122,
    interest=1,
    queued=0,
    received=6,
    sent=6,
    expires_ms=EXPIRY_MS,
    session=SessionStats(FIRST, "GETD", 1_795_352_694_190, 10_000, 5, 6, 748_036, 0, 0, 5.5, 14),
)
SECOND_CLIENT = ConnectionStats(
    host="127.0.0.1",
    port=53124,
    interest=1,
    queued=0,
    received=0,
    sent=0,
    expires_ms=EXPIRY_MS,
    session=SessionStats(SECOND, "NA", 1_795_352_694_215, 10_000, -1, -1, 0, 0, 0, 0.0, 0),
)


@dataclass
class RecordedServer:
    """A view that returns the recorded stats."""

    settings: Config = field(
        default_factory=lambda: Config(data_dir=Path("/srv/data"), client_host="127.0.0.1", client_port=28471)
    )
    serving: bool = True
    read_only: bool = False
    resets: list[str] = field(default_factory=list)
    trace_mask: int = TRACE_MASK
    is_recovering: bool = False
    acl: tuple[Acl, ...] = OPEN_ACL
    required_schemes: frozenset[str] = frozenset()
    transfers: Counter[str] = field(default_factory=Counter)
    restore_ms: Summary = field(default_factory=Summary)
    role_metrics: RoleMetrics | None = None

    def __post_init__(self) -> None:
        tree, settings = Tree.new(), ReplicaSettings(required_schemes=self.required_schemes)
        tree.extras_by_path[b"/"] = tree.extras_by_path[CONFIG]._replace(acl=self.acl)
        replica = Replica(
            tree, settings, now_ms=4_070, time_ms=0, last_crc=0, clock=SteppingClock(), make_password=lambda: bytes(16)
        )
        watcher: Any = object()
        for number in range(5):
            replica.watches.watch_data(b"/%d" % number, watcher)
        self.member, self.traffic, self.started_ms = standalone_member(replica), Traffic(replica), 0
        self.checkpoints_ms = self.stalls_ms = self.recovery_ms = self.recovered_txns = Summary()
        self.http_waiters = self.refused_http_waiters = 0
        self.port = SimpleNamespace(admission=SimpleNamespace(lent_descriptors=0))
        self.digest_users = DigestUsers(lambda: tree)
        self.warnings = Warnings(replica, self.config)
        self.fsync_ms = Summary()
        self.fsync_ms.add(0, times=5)
        self.fsync_ms.add(1)

    def config(self) -> Config:
        return self.settings

    def is_serving(self) -> bool:
        return self.serving

    def is_read_only(self) -> bool:
        return self.read_only

    def facts(self) -> Facts:
        mode = "read-only" if self.read_only else self.overview().mode if self.serving else "looking"
        return Facts(1, mode, leader_id=1)

    def overview(self) -> Overview:
        return Overview(0, 3.75, 14, 32, 32, 3, 0, 6, "standalone", 9)

    def ensemble(self) -> EnsembleStats | None:
        return None

    def history(self) -> HistoryExtent:
        return HistoryExtent(4_096, 1 << 30, 0, None)

    def connections(self) -> Iterable[ConnectionStats]:
        return [ASKING, FIRST_CLIENT, SECOND_CLIENT]

    def expiry_buckets(self) -> Iterable[ExpiryBucket]:
        return [ExpiryBucket(EXPIRY_MS - 2_000, ()), ExpiryBucket(EXPIRY_MS, (SECOND, FIRST))]

    def local_expiry_buckets(self) -> Iterable[ExpiryBucket] | None:
        return None

    def session_timeouts(self) -> Mapping[int, int]:
        return {SECOND: 10_000, FIRST: 30_000}

    def ephemerals(self) -> Mapping[int, Collection[bytes]]:
        return {SECOND: [b"/eph"], FIRST: [b"/lock/n-0000000000", b"/lock/m"]}

    def digests(self) -> list[tuple[int, int]]:
        return [(0x80, 12345), (0x1FF, 18446744073709551615)]

    def watch_totals(self) -> WatchTotals:
        return WatchTotals(2, 3, 4)

    def data_watches(self) -> Iterable[tuple[bytes, Collection[int]]]:
        return [(b"/lock", (FIRST, SECOND)), (b"/eph", (FIRST,)), (b"/nothing", (SECOND,))]

    def watched_paths(self) -> Iterable[tuple[int, Collection[bytes]]]:
        by_session: dict[int, list[bytes]] = {}
        for path, session_ids in self.data_watches():
            for session_id in session_ids:
                by_session.setdefault(session_id, []).append(path)
        return by_session.items()

    def last_snapshot(self) -> LastSnapshot | None:
        return None

    def acls(self) -> Iterable[tuple[bytes, tuple[Acl, ...]]]:
        return [(b"/", self.acl)]

    def directory_sizes(self) -> DirectorySizes:
        return DirectorySizes(67_109_337, 4_096)

    def reset_connection_statistics(self) -> None:
        self.resets.append("connections")

    def reset_server_statistics(self) -> None:
        self.resets.append("server")


class EmptyServer(RecordedServer):
    """A server whose only connection is the requester's."""

    def connections(self) -> Iterable[ConnectionStats]:
        return [ASKING]

    def expiry_buckets(self) -> Iterable[ExpiryBucket]:
        return []

    def ephemerals(self) -> Mapping[int, Collection[bytes]]:
        return {}

    def watch_totals(self) -> WatchTotals:
        return WatchTotals(0, 0, 0)

    def digests(self) -> list[tuple[int, int]]:
        return []

    def data_watches(self) -> Iterable[tuple[bytes, Collection[int]]]:
        return []


class MemberOfThree(EmptyServer):
    """A member of an ensemble of two voters and an observer, as recorded from three idle Apache servers."""

    def __init__(self, server_id: int, mode: str, leader_id: int = 2) -> None:
        super().__init__(settings=Config(data_dir=Path("/srv/data"), ensemble=EnsembleConfig(server_id, MEMBERS)))
        self.server_id, self.mode, self.leader_id = server_id, mode, leader_id
        self.learners: tuple[LearnerStatus, ...] = ()
        self.members = MEMBERS

    def overview(self) -> Overview:
        return super().overview()._replace(mode=self.mode)

    def ensemble(self) -> EnsembleStats:
        return EnsembleStats(
            self.server_id, 1, self.leader_id, 0x100000010, 3, (48, 48, 36260), self.learners, self.members
        )
