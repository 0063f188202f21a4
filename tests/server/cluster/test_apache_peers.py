"""A server that observes an Apache ensemble: diverging trees, rejections and the wrong ensemble."""

# ruff: noqa: F811

import logging
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.server.cluster.apache_voter import Voter, forget_stat, is_same, records, voter  # noqa: F401
from tests.waiting import wait_until
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.ensemble import Ensemble
from zkstore.cli.main import main
from zkstore.consensus.dialling.gossip import Backoff
from zkstore.errors import DiskFullError
from zkstore.protocol.segment import Segment
from zkstore.server.cluster import apache_peers
from zkstore.server.metrics.reading import for_mntr
from zkstore.storage.store import Store
from zkstore.testing.servers.server import Server


def test_a_diverged_tree_is_reported_and_repaired(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with Server(tmp_path, observe=voter.address) as server:
        assert server.run(lambda service: service.peers.mode) == "observer"
        wait_until(lambda: is_same(server, voter.ensemble))

        wrong = max(path for path in records(server) if not path.startswith(b"/zookeeper"))
        server.run(lambda service: forget_stat(service, wrong))

        def is_told() -> bool:
            """Sooner or later a txn touches it."""
            with voter.lock:
                voter.ensemble.run(1)
            return "and were repaired" in caplog.text

        wait_until(is_told)
        wait_until(lambda: is_same(server, voter.ensemble))
        assert "differs from the leader's since txn" in caplog.text
        assert server.run(lambda service: service.replica.stats.digests_differing) == 1
    assert list(tmp_path.glob("past-*"))


def test_a_tree_that_soon_diverges_again_is_repaired_after_a_delay(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(apache_peers, "_REPAIR_INTERVAL_S", 1.0)

    def spoil(server: Server) -> None:
        for path in records(server):
            if not path.startswith(b"/zookeeper"):
                server.run(lambda service, path=path: forget_stat(service, path))

    def differs(server: Server) -> bool:
        with voter.lock:
            voter.ensemble.run(1)
        return "and were repaired" in caplog.text or "differs from" in caplog.text

    with Server(tmp_path, observe=voter.address) as server:
        for _ in range(2):
            wait_until(lambda: is_same(server, voter.ensemble))
            with voter.lock:
                voter.ensemble.run(5)
            wait_until(lambda: is_same(server, voter.ensemble))
            caplog.clear()
            spoil(server)
            wait_until(lambda: differs(server))
            wait_until(lambda: "and were repaired" in caplog.text)


def test_a_leader_that_rejects_it_is_redialled_with_backoff_and_reported_once(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[str] = []

    class Recorded(Backoff):
        def reset(self) -> None:
            pauses.append("shortest")

        def next_s(self) -> float:
            pauses.append("longer")
            return 0.0

    monkeypatch.setattr(apache_peers, "Backoff", Recorded)
    monkeypatch.setattr(apache_peers, "_STABLE_LINK_S", 0.0)
    caplog.set_level(logging.INFO)
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        for _ in range(2):
            caplog.clear()
            pauses.clear()
            voter.turns_away = voter.hangs_up = True
            wait_until(lambda: len(pauses) > 5)
            assert pauses[:6] == ["shortest", *["longer"] * 5]
            voter.turns_away = False
            server.wait_until_serving()
            wait_until(lambda: "clients are served" in caplog.messages[-1])
            told = [text for text in caplog.messages if text.startswith(("127.0.0.1", "no clients"))]
            assert len(told) == 2, told


def test_a_difference_that_is_found_while_catching_up_is_healed_too(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    voter.kept = 10_000
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        with voter.lock:
            for path in records(server):
                if not path.startswith(b"/zookeeper"):
                    server.run(lambda service, path=path: forget_stat(service, path))
            voter.hangs_up = True
            voter.ensemble.run(100)
        wait_until(lambda: "and were repaired" in caplog.text)
        wait_until(lambda: is_same(server, voter.ensemble))


def test_an_observer_that_cannot_keep_up_stays_away_and_says_so(
    voter: Voter,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(apache_peers, "next_pause_ms", lambda *_: 3_600_000)
    with Server(tmp_path, observe=voter.address, tick_ms=400, init_limit=5) as server:
        voter.is_backlogged = True
        wait_until(lambda: server.run(lambda service: service.view.facts().rejoins_in_ms))
        calls = voter.calls
        wait_until(lambda: main(["status", server.address]) == 1 and "could not keep up" in capsys.readouterr().out)
        assert main(["status", server.address]) == 1
        assert "raise --init-limit" in capsys.readouterr().out and "raise --init-limit" in caplog.text
        figures = server.run(lambda service: for_mntr(service.view))
        assert figures["lag_zkstore_faults"] == 1 and figures["zkstore_apache_lag_seconds"] >= 1
        assert voter.calls == calls


def test_an_observer_that_was_too_slow_returns_by_a_snapshot_and_keeps_its_history(
    voter: Voter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def recover(*_: int) -> int:
        voter.is_backlogged = False
        with voter.lock:
            voter.ensemble.run(5)
        return 0

    monkeypatch.setattr(apache_peers, "next_pause_ms", recover)
    voter.kept = 20
    with Server(tmp_path, observe=voter.address, tick_ms=400, init_limit=5) as server:
        voter.is_backlogged = True
        wait_until(lambda: list(tmp_path.glob("past-*")) and is_same(server, voter.ensemble))


def test_a_server_with_a_voters_number_observes_under_another_one(voter: Voter, tmp_path: Path) -> None:
    """The leader would count its acknowledgements as that voter's, and so see a false quorum."""
    voter.ensemble.members = b"\n".join(b"server.%d=a:1:2:participant" % number for number in range(100, 200))
    with Server(tmp_path, observe=voter.address, my_id=150) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
    assert voter.ensemble.learners[0] == 150
    assert voter.ensemble.learners[-1] >= 200


@pytest.mark.localhost
def test_voters_that_came_later_are_found_by_what_the_ensemble_says(voter: Voter, tmp_path: Path) -> None:
    later = Voter(voter.ensemble)
    host, _, port = later.address.rpartition(":")
    config = f"server.1=127.0.0.9:1:2\nserver.4={host}:{port}:2:participant\nversion=100000001"
    with voter.lock:
        record = formats.set_data("/zookeeper/config", config.encode(), -1)
        voter.ensemble.append(formats.RECONFIG, record, 0)
    with Server(tmp_path, observe=voter.address.replace("127.0.0.1", "localhost")) as server:
        wait_until(lambda: records(server)[b"/zookeeper/config"].find(b"server.4") > 0)
        voter.close()
        with later.lock:
            voter.ensemble.epoch = 2
            voter.ensemble.run(5)
        wait_until(lambda: is_same(server, later.ensemble))
    later.close()


@pytest.mark.parametrize("text", [b"server.1=who knows\n", b"\xff", None])
def test_a_malformed_membership_from_the_ensemble_is_tolerated(tmp_path: Path, text: bytes | None) -> None:
    ensemble = Ensemble(9)
    ensemble.run(20)
    if text is None:
        ensemble.trees[-1].remove(b"/zookeeper/config")
    else:
        ensemble.append(formats.RECONFIG, formats.set_data("/zookeeper/config", text, -1), 0)
    voter = Voter(ensemble)
    try:
        with Server(tmp_path, observe=voter.address) as server:
            assert is_same(server, ensemble)
    finally:
        voter.close()


def test_an_ensemble_without_writes_has_no_history_to_keep(tmp_path: Path) -> None:
    voter = Voter(Ensemble(10))
    try:
        with Server(tmp_path, observe=voter.address) as server:
            assert server.run(lambda service: service.replica.tree.zxid) == 1 << 32
        voter.ensemble.epoch = 2
        voter.ensemble.run(20)
        with Server(tmp_path, observe=voter.address) as server:
            wait_until(lambda: is_same(server, voter.ensemble))
    finally:
        voter.close()
    assert not list(tmp_path.glob("past-*"))


def test_another_ensemble_changes_nothing_and_is_not_kept_busy(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        before = records(server)
    other = Voter(Ensemble(8))
    other.ensemble.run(90)
    caplog.set_level(logging.INFO)
    server = Server(tmp_path, observe=other.address)
    try:
        server.start(is_waiting=False)
        wait_until(lambda: "reconnecting to the leader in 60 s" in caplog.text)
        assert other.calls == 1
        assert caplog.text.count("comes from another ensemble") == 1
        assert records(server) == before
    finally:
        server.close()
        other.close()


def test_a_full_disk_keeps_no_client_waiting_and_loses_nothing(
    voter: Voter, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    append, is_full = Store.append, threading.Event()

    def refuse(store: Store, segments: Sequence[Segment]) -> None:
        if is_full.is_set():
            raise DiskFullError("no space left")
        append(store, segments)

    monkeypatch.setattr(Store, "append", refuse)
    voter.kept = 1000
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        wait_until(lambda: not server.run(lambda service: service.host.disk.is_busy))
        is_full.set()
        with voter.lock:
            voter.ensemble.run(20)
        wait_until(lambda: is_same(server, voter.ensemble))
        assert server.run(lambda service: service.peers.mode) == "observer"
        seen = records(server)
    is_full.clear()
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        assert records(server) == seen
    assert not list(tmp_path.glob("past-*"))


def test_an_unusable_tree_is_reported_and_does_not_stop_the_server(
    voter: Voter, tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Old versions of ZooKeeper have left znodes that refer to a missing ACL."""
    whole = formats.snapshot
    monkeypatch.setattr(formats, "snapshot", lambda nodes, **parts: whole(nodes, **{**parts, "acls": {}}))
    server = Server(tmp_path, observe=voter.address)
    server.start(is_waiting=False)
    wait_until(lambda: "which the files do not hold" in caplog.text or not server.is_running)
    assert server.is_running
    assert not server.is_serving
    server.close()
