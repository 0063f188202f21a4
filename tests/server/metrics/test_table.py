"""The table of metrics: the order that mntr takes from it, and what a server counts in each role."""

import pytest

from tests.admin.recorded_server import MemberOfThree, RecordedServer
from tests.replica.ensemble import Ensemble
from zkstore.common.summary import Summary
from zkstore.replica.stats import Stats
from zkstore.server.host.role_metrics import RoleMetrics
from zkstore.server.metrics.metric import Scrape
from zkstore.server.metrics.reading import for_mntr, for_web_ui, measured
from zkstore.server.metrics.table import MNTR_DETAILS, MNTR_OVERVIEW


class CountingMember(MemberOfThree):
    """A member that reports the counts of a given replica."""

    def __init__(self, server_id: int, mode: str, stats: Stats) -> None:
        super().__init__(server_id, mode)
        self.member.replica.stats = stats
        self.role_metrics = RoleMetrics(0)

    def counted(self, name: str) -> int:
        """The value of a counter, or how many values a summary has."""
        [found] = [values[""] for metric, values in measured(Scrape(self)) if metric.name == name]  # type: ignore[arg-type]
        return found.count if isinstance(found, Summary) else int(found)


@pytest.fixture
def ensemble() -> Ensemble:
    """Return a leader, a follower and an observer that have committed forty writes, many of them in one group."""
    ensemble = Ensemble(1, 2, observers=[3])
    client = ensemble.followers()[0].client()
    ensemble.settle()
    for node in ensemble.nodes.values():
        node.replica.stats.reset()
    for number in range(40):
        client.send.create(b"/n%d" % number)
    ensemble.settle()
    return ensemble


def test_the_leader_counts_the_txns_that_it_proposes_and_commits_and_learners_those_that_they_are_sent(
    ensemble: Ensemble,
) -> None:
    """Dashboards add them up over all servers."""
    leads = ensemble.leader().server_id
    for server_id, node in ensemble.nodes.items():
        member = CountingMember(server_id, "leader" if server_id == leads else "follower", node.replica.stats)
        names = ("proposal_count", "commit_count", "learner_proposal_received_count", "learner_commit_received_count")
        counted = [member.counted(name) for name in names]
        assert counted == ([40, 40, 0, 0] if server_id == leads else [0, 0, 40, 40])
        assert member.counted("sync_processor_request_queued") == 40
        assert (member.counted("quorum_ack_latency") > 0) is (server_id == leads)


def test_the_sync_time_is_reported_for_the_role_that_the_server_had_then() -> None:
    member = CountingMember(1, "leader", Stats())
    seen = []
    for role in ({"leads": False}, {"leads": False, "votes": False}, {"leads": True}):
        member.role_metrics.on_looking(100)
        member.role_metrics.on_serving(130, **role)
        seen.append((member.counted("follower_sync_time"), member.counted("observer_sync_time")))
    assert seen == [(1, 0), (1, 1), (1, 1)]


def test_no_row_is_listed_twice_for_mntr() -> None:
    listed = [*MNTR_OVERVIEW, *MNTR_DETAILS]
    assert len(listed) == len(set(listed))


def test_mntr_has_leader_metrics_early_on_a_leader_and_as_zero_on_a_standalone_server() -> None:
    leader, standalone = for_mntr(MemberOfThree(2, "leader")), for_mntr(RecordedServer())
    assert list(leader)[10:15] == ["znode_count", "quorum_size", "epoch", "leader_id", "learners"]
    assert list(standalone)[9] == "znode_count" and "epoch" not in standalone
    assert (standalone["learners"], standalone["leader_uptime"]) == (0, standalone["uptime"])


def test_the_web_ui_gets_its_metrics_with_the_values_of_mntr() -> None:
    server = RecordedServer()
    stats = for_web_ui(server)
    assert stats.keys() >= {"uptime", "watch_count", "history_used_bytes", "history_budget_bytes", "avg_fsynctime"}
    assert stats.items() <= for_mntr(server).items()
