"""`Metric`, one row of the metrics table, and `Scrape`, from which a row reads its value."""

from collections.abc import Callable, Mapping
from functools import cached_property
from itertools import islice
from typing import Final, NamedTuple

from zkstore.common.summary import Summary
from zkstore.model import quotas
from zkstore.model.tree import Tree
from zkstore.server.health.facts import Facts
from zkstore.server.health.judgement import Health, judge
from zkstore.server.stats import EnsembleStats
from zkstore.server.view import ServerView
from zkstore.storage.directory import BROKEN_PREFIX
from zkstore.storage.store import HistoryExtent

GAUGE: Final = "gauge"
COUNTER: Final = "counter"
SUMMARY: Final = "summary"

_QUOTAS_MAX: Final = 1000


class Scrape:
    """A server's state at one point in time, in any role. Values that several metrics need are computed once.

    The counters keep changing, so read a scrape in the same loop iteration that created it.

    Attributes:
        consensus, replica, requests, tree, traffic: the live objects, so that a row can read any of their fields.
        roles: None on a standalone server.
        ensemble: None on a standalone server, and on a member without a leader.
        leads: whether this server orders writes, as a leader or a standalone server.
    """

    def __init__(self, view: ServerView) -> None:
        self.view = view
        self.config = view.config()
        self.overview = view.overview()
        self.ensemble = view.ensemble()
        self.roles = view.role_metrics
        self.traffic = view.traffic
        self.member = view.member
        self.consensus = view.member.peer.state
        self.replica = replica = view.member.replica
        self.tree = replica.tree
        self.requests = replica.stats
        self.now_ms = replica.now_ms
        self.uptime_ms = replica.now_ms - view.started_ms
        self.leads = self.overview.mode in ("leader", "standalone")
        self.observes_apache = replica.apply_hook is not None

    @property
    def led(self) -> EnsembleStats | None:
        """The ensemble's stats if this server is its leader, else None."""
        ensemble = self.ensemble
        return ensemble if ensemble is not None and ensemble.leader_id == ensemble.server_id else None

    @cached_property
    def facts(self) -> Facts:
        """See `ServerView.facts`."""
        return self.view.facts()

    @cached_property
    def health(self) -> Health:
        """The judgement of this server's own facts."""
        return judge([self.facts])

    @cached_property
    def history(self) -> HistoryExtent:
        """See `ServerView.history`."""
        return self.view.history()

    @cached_property
    def quotas(self) -> Mapping[str, QuotaStats]:
        """See `quotas_in_use`."""
        return quotas_in_use(self.tree)

    @cached_property
    def operation_counts(self) -> Mapping[int, int]:
        """The number of requests by opcode."""
        return dict(self.requests.operations)

    @cached_property
    def crash_dumps(self) -> list[str]:
        """The names of the crash dumps in the data directory. Each name ends with the broken invariant."""
        return [path.name for path in self.config.data_dir.glob(f"{BROKEN_PREFIX}*")]


type Value = int | float | Summary
type Source = Callable[[Scrape], Value | Mapping[str, Value] | None]
"""Reads a metric's value, or returns None if it does not apply now. A labelled metric returns a value per label."""


class Metric(NamedTuple):
    """One row of the metrics table.

    Attributes:
        meaning: the help text in `/metrics` and in the manual. If the value is always 0, it says why.
        divisor: converts the source's unit to the unit in the name.
        fallback: gives the value if `source` returns None, for dashboards that expect the series from every server.
        percentiles: mntr shows percentiles of this summary, as ZooKeeper does.
        aliases: additional names in `/metrics`, which JMX exporters derive from ZooKeeper's MBeans. Those with `cp_`
            come from Confluent's Helm chart.
    """

    name: str
    kind: str
    meaning: str
    source: Source
    label: str = ""
    divisor: int = 1
    fallback: Source | None = None
    percentiles: bool = False
    aliases: tuple[str, ...] = ()

    @property
    def is_always_zero(self) -> bool:
        """Whether it measures something that zkstore does not have."""
        return self.source in (zero, empty_summary)

    @property
    def names_znodes(self) -> bool:
        """Whether its label contains znode names, which not every caller may see."""
        return self.name.endswith("_per_namespace")


def absent(kind: str, reason: str, *names: str, percentiles: bool = False) -> list[Metric]:
    """Return constant rows for metrics that zkstore lacks, so that a dashboard shows 0 instead of an empty panel."""
    source = empty_summary if kind == SUMMARY else zero
    return [Metric(name, kind, f"always 0: {reason}", source, percentiles=percentiles) for name in names]


def zero(_: Scrape) -> Value:
    """Return 0, for a gauge or counter that has nothing to count."""
    return 0


def empty_summary(_: Scrape) -> Value:
    """Return an empty summary, for a metric that has nothing to measure."""
    return Summary()


class QuotaStats(NamedTuple):
    """Quota usage and limits at and below one top-level znode. -1 means no limit."""

    znodes: int
    znodes_max: int
    bytes: int
    bytes_max: int


def quotas_in_use(tree: Tree) -> dict[str, QuotaStats]:
    """Return limits and usage by top-level znode, summed over all quotas at and below it."""
    by_name: dict[str, QuotaStats] = {}
    for path in islice(tree.quotas, _QUOTAS_MAX):
        # /app/jobs counts towards "app".
        name = path[1:].partition(b"/")[0].decode("utf-8", "replace")
        limit = quotas.limits(tree, path)
        used = quotas.usage(tree, path) or quotas.Quota()
        # A hard limit is shown if one is set, and otherwise the soft limit.
        stats = QuotaStats(
            znodes=used.znodes,
            znodes_max=limit.znodes if limit.znodes_hard < 0 else limit.znodes_hard,
            bytes=used.data_bytes,
            bytes_max=limit.data_bytes if limit.data_bytes_hard < 0 else limit.data_bytes_hard,
        )
        earlier = by_name.get(name, QuotaStats(znodes=-1, znodes_max=-1, bytes=-1, bytes_max=-1))
        by_name[name] = QuotaStats(*map(_add_quotas, stats, earlier, strict=True))
    return by_name


def _add_quotas(number: int, other: int) -> int:
    """Add two quota values, where a negative value means "none"."""
    return max(number, 0) + max(other, 0) if number >= 0 or other >= 0 else -1
