"""`ServerView`'s stats, with a real replica, store and port."""

import socket
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.model.tree_builder import TreeBuilder
from tests.replica.ensemble import Ensemble
from tests.server.view_world import World
from tools.harness.raw_client import RawClient, create, get_data
from zkstore import limits
from zkstore.common.summary import Summary
from zkstore.model.sessions import tombstone_of
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.host.role_metrics import RoleMetrics
from zkstore.server.metrics.metric import GAUGE, QuotaStats, Scrape, quotas_in_use
from zkstore.server.metrics.reading import for_web_ui, measured
from zkstore.server.view import ServerView


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    world = World(tmp_path / "data")
    yield world
    world.close()


@pytest.fixture
def client(world: World) -> Iterator[RawClient]:
    """Yield a client that has created an ephemeral znode and watches it."""
    with world.join() as client:
        client.send(create(1, b"/e", b"12345", flags=1))
        world.turn()
        client.send(get_data(2, b"/e", watch=True))
        world.turn()
        assert [client.reply() is not None for _ in range(2)] == [True, True]
        yield client


def test_the_overview_counts_frames_connections_and_znodes(world: World, client: RawClient) -> None:
    overview = world.view.overview()
    assert (overview.received, overview.sent, overview.connections) == (3, 3, 1)
    assert (overview.outstanding, overview.zxid, overview.mode) == (0, 2, "standalone")
    assert overview.node_count == len(world.replica.tree.records) + 1


def test_metrics_follow_tree_watches_and_disk(world: World, client: RawClient) -> None:
    metrics = for_web_ui(world.view)
    assert metrics["ephemerals_count"] == 1
    assert metrics["watch_count"] == 1
    assert metrics["global_sessions"] == 1
    assert metrics["commit_count"] == metrics["cnt_fsynctime"] == 2
    assert metrics["cnt_snapshottime"] == 0
    assert metrics["open_file_descriptor_count"] > 3
    assert metrics["history_used_bytes"] > 0
    assert metrics["history_budget_bytes"] == limits.HISTORY_BYTES_MAX
    assert metrics["history_oldest_zxid"] == 0
    assert 0 <= metrics["history_seconds"] < 60


def test_a_tombstone_is_neither_counted_nor_listed_as_a_session(world: World, client: RawClient) -> None:
    world.replica.tree.open_session(7, tombstone_of(client.session_id))
    assert for_web_ui(world.view)["global_sessions"] == 1
    assert list(world.view.session_timeouts()) == [client.session_id]


def test_a_connection_is_shown_with_its_session(world: World, client: RawClient) -> None:
    [shown] = world.view.connections()
    assert f"{shown.host}:{shown.port}" == client.name
    assert (shown.received, shown.sent, shown.queued) == (3, 3, 0)
    assert shown.session is not None
    assert shown.session.session_id == client.session_id
    assert (shown.session.last_operation, shown.session.last_cxid) == ("GETD", 2)


def test_a_connection_without_a_session_has_none_to_show(world: World) -> None:
    with socket.create_connection(("127.0.0.1", world.client_port)):
        world.turn()
        [shown] = world.view.connections()
        assert shown.session is None
        assert shown.interest == 0


def test_sessions_are_listed_by_wall_clock_of_their_expiry(world: World, client: RawClient) -> None:
    [bucket] = world.view.expiry_buckets()
    assert list(bucket.session_ids) == [client.session_id]
    assert 1_000_000 + 10_000 <= bucket.expires_ms <= 1_000_000 + 12_000


def test_ephemerals_and_watches_are_listed_by_owner(world: World, client: RawClient) -> None:
    assert {owner: set(paths) for owner, paths in world.view.ephemerals().items()} == {client.session_id: {b"/e"}}
    assert [(path, list(sessions)) for path, sessions in world.view.data_watches()] == [(b"/e", [client.session_id])]
    assert world.view.watch_totals() == (1, 1, 1)


def test_the_directory_takes_space(world: World, client: RawClient) -> None:
    assert world.view.directory_sizes()[1] > 0


def test_the_servers_counters_can_be_reset(world: World, client: RawClient) -> None:
    world.view.reset_server_statistics()
    overview = world.view.overview()
    assert (overview.received, overview.sent) == (0, 0)
    assert for_web_ui(world.view)["cnt_fsynctime"] == 0
    client.send(get_data(3, b"/e"))
    world.turn()
    assert (world.view.overview().received, world.view.overview().sent) == (1, 1)


def test_no_count_survives_a_reset(world: World, client: RawClient) -> None:
    assert "connection_request_count" in counted(world.view)
    world.view.reset_server_statistics()
    assert counted(world.view) == set()


def counted(view: ServerView) -> set[str]:
    """The counters and summaries that are not 0."""
    return {
        metric.name
        for metric, values in measured(Scrape(view))
        if metric.kind != GAUGE and any(each.count if isinstance(each, Summary) else each for each in values.values())
    }


def test_resetting_the_connections_counters_leaves_the_servers(world: World, client: RawClient) -> None:
    world.view.reset_connection_statistics()
    [shown] = world.view.connections()
    assert (shown.received, shown.sent) == (0, 0)
    assert world.view.overview().sent == 3


# --- a member of an ensemble ----------------------------------------------------------------------


def view_of(ensemble: Ensemble, server_id: int) -> ServerView:
    """Return a view that supports only the queries about the ensemble."""
    host = ensemble[server_id]
    told = EnsembleConfig(server_id, host.member.members)
    elsewhere: Any = SimpleNamespace(duration_ms=None)
    port: Any = SimpleNamespace(clients={}, inner=SimpleNamespace(by_connection={}), traffic=None)
    return ServerView(Config(ensemble=told), host.member, elsewhere, port, elsewhere, elsewhere, RoleMetrics(0))


def test_a_member_serves_while_it_leads_or_follows() -> None:
    ensemble = Ensemble(1, 2, 3, observers=[4])
    ensemble.settle()

    leader = ensemble.leader().server_id
    views = {server_id: view_of(ensemble, server_id) for server_id in (1, 2, 3, 4)}
    assert all(view.is_serving() for view in views.values())
    modes = {server_id: view.overview().mode for server_id, view in views.items()}
    assert modes == {1: "follower", 2: "follower", 3: "follower", 4: "observer", leader: "leader"}

    ensemble[4].replica.go_idle("its leader is gone")
    assert not views[4].is_serving()


def test_a_member_without_a_leader_serves_reads_where_that_is_switched_on() -> None:
    ensemble = Ensemble(1, 2, 3, read_only_mode=True, local_sessions=True)
    ensemble.settle()
    ensemble.isolate(1)
    ensemble.pass_time(20_000)
    alone, others = view_of(ensemble, 1), view_of(ensemble, 2)

    assert (alone.is_serving(), alone.is_read_only(), alone.overview().mode) == (True, True, "read-only")
    assert alone.ensemble() is None
    assert (others.is_serving(), others.is_read_only()) == (True, False)


def test_a_member_without_a_leader_still_knows_the_number_of_voters(world: World) -> None:
    ensemble = Ensemble(1, 2, 3, observers=[4])
    ensemble.settle()
    member = ensemble[1].member
    ensemble[1].replica.go_idle("its leader is gone")
    told = Config(ensemble=EnsembleConfig(1, member.members))
    checkpoints: Any = SimpleNamespace(duration_ms=Summary())
    view = ServerView(told, member, world.store, world.port, world.host.disk.sync_ms, checkpoints, RoleMetrics(0))
    assert view.ensemble() is None
    assert {metric.name: values for metric, values in measured(Scrape(view))}["quorum_size"] == {"": 3}
    assert for_web_ui(world.view)["quorum_size"] == 1


def test_a_leader_knows_its_learners_and_they_know_their_leader() -> None:
    ensemble = Ensemble(1, 2, 3, observers=[4])
    ensemble.settle()
    client = ensemble.leader().client()
    client.create(b"/a")
    ensemble.settle()
    leader = ensemble.leader().server_id

    stats = view_of(ensemble, leader).ensemble()
    assert stats is not None
    assert (stats.server_id, stats.leader_id, stats.epoch) == (leader, leader, 1)
    assert sorted((each.server_id, each.votes, each.is_up_to_date) for each in stats.learners) == sorted(
        (server_id, server_id != 4, True) for server_id in {1, 2, 3, 4} - {leader}
    )
    assert {each.acked_zxid for each in stats.learners} == {stats.logged_zxid}
    assert stats.members.voters == {1, 2, 3}

    learning = view_of(ensemble, 4).ensemble()
    assert learning is not None
    assert (learning.leader_id, learning.epoch, learning.learners) == (leader, 1, ())
    assert view_of(ensemble, 4).session_timeouts() == view_of(ensemble, leader).session_timeouts() != {}


def test_local_sessions_are_counted_on_their_server() -> None:
    ensemble = Ensemble(1, 2, 3, local_sessions=True)
    ensemble.settle()
    client = ensemble[1].client()
    views = [view_of(ensemble, server_id) for server_id in (1, 2, 3)]
    told = [[list(bucket.session_ids) for bucket in view.local_expiry_buckets() or ()] for view in views]
    assert told == [[[client.session_id]], [], []]
    assert view_of(Ensemble(1, 2, 3), 1).local_expiry_buckets() is None


def test_a_standalone_server_has_no_ensemble_stats(world: World) -> None:
    assert world.view.ensemble() is None
    assert world.view.is_serving()


def test_the_newest_digest_is_the_current_one(world: World, client: RawClient) -> None:
    tree = world.replica.tree
    assert list(world.view.digests())[-1] == (tree.zxid, tree.digest)
    zxids = [zxid for zxid, _ in world.view.digests()]
    assert zxids == sorted(set(zxids))


def test_quotas_are_reported_by_the_first_part_of_their_paths_and_hard_limits_count() -> None:
    builder = TreeBuilder()
    for path, data in ((b"/app", b""), (b"/app/one", b"123"), (b"/app/two", b"4"), (b"/free", b"56")):
        builder.create(path, data)
    builder.set_quota(b"/app/one", b"count=10,bytes=-1=;byteHardLimit=-1;countHardLimit=3")
    builder.set_quota(b"/app/two", b"count=5,bytes=20=;byteHardLimit=100;countHardLimit=-1")
    builder.set_quota(b"/free", b"count=-1,bytes=-1")
    assert quotas_in_use(builder.tree) == {
        "app": QuotaStats(znodes=2, znodes_max=3 + 5, bytes=4, bytes_max=100),
        "free": QuotaStats(znodes=1, znodes_max=-1, bytes=2, bytes_max=-1),
    }
