"""The observer test: its checks detect differences, and a real run passes."""

import re
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.offline.backup.apache_server import require_apache
from tools.apache.observer import cli, history
from tools.apache.observer.history import CommittedHistory, ObservedHistory, Txn
from tools.apache.observer.run import QuorumProxy
from tools.harness.real_runs import tree_comparison
from tools.harness.real_runs.tree_comparison import SeenZnode
from zkstore.client import OPEN_ACL, Stat

STAT = Stat(1, 1, 0, 0, 0, 0, 0, 0, 1, 0, 1)


def test_every_difference_of_a_znode_is_found() -> None:
    theirs = {path: SeenZnode(b"x", OPEN_ACL, STAT) for path in ("/same", "/lost", "/data", "/acl", "/stat")}
    ours = theirs | {
        "/data": SeenZnode(None, OPEN_ACL, STAT),
        "/acl": SeenZnode(b"x", (), STAT),
        "/stat": SeenZnode(b"x", OPEN_ACL, STAT._replace(pzxid=2)),
        "/more": SeenZnode(b"x", OPEN_ACL, STAT),
    }
    del ours["/lost"]
    found = [difference.split()[0] for difference in tree_comparison.differences(theirs, ours)]
    assert found == ["/acl", "/data", "/lost", "/more", "/stat"]


def test_missing_extra_and_changed_txns_are_found_and_a_snapshot_explains_a_gap() -> None:
    theirs = [Txn(zxid, 1000 + zxid, 7, zxid) for zxid in range(1, 10)]
    ours = [theirs[0], theirs[2], theirs[6], theirs[7]._replace(time_ms=0), theirs[8], Txn(10, 0, 7, 0)]
    found = list(history.differences(CommittedHistory(theirs, set()), ObservedHistory(ours, [(0, 3), (6, 10)], [])))
    assert [re.findall(r"txn (\w+)", each)[0] for each in found] == ["0x2", "0x8", "0xa"]


def test_txns_that_the_ensemble_discarded_do_not_count_as_missing() -> None:
    kept, given_up, next_ = Txn(0x10000000A, 1, 7, 1), Txn(0x10000000B, 2, 7, 2), Txn(0x200000001, 3, 7, 3)
    ours = ObservedHistory([kept, next_], [(0, next_.zxid)], [])
    logged = [kept, given_up, next_]
    assert not list(history.differences(CommittedHistory(logged, {(kept.zxid, next_.zxid)}), ours))
    found = list(history.differences(CommittedHistory(logged, {(given_up.zxid, next_.zxid)}), ours))
    assert [re.findall(r"txn (\w+)", each)[0] for each in found] == ["0x10000000b"]


def test_txns_committed_while_the_histories_are_read_are_not_differences(monkeypatch: pytest.MonkeyPatch) -> None:
    happened = [Txn(1, 1, 7, 1)]

    def go_on() -> list[Txn]:
        so_far = list(happened)
        happened.append(Txn(happened[-1].zxid + 1, 1, 0, 0))  # a session expires
        return so_far

    monkeypatch.setattr(history, "committed", lambda servers: CommittedHistory(go_on(), set()))
    monkeypatch.setattr(
        history, "kept", lambda observer: ObservedHistory(so_far := go_on(), [(0, so_far[-1].zxid)], [])
    )
    assert not list(history.differences(*history.both([], Path())))


def test_a_txn_that_the_observer_logs_while_its_history_is_read_does_not_count_as_missing(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    happened = [Txn(1, 1, 7, 1)]

    def inspected(_directory: Path, view: str, *_options: str) -> list[dict[str, object]]:
        rows = [{"zxid": hex(txn.zxid), "time_ms": txn.time_ms, "session": "7", "cxid": txn.cxid} for txn in happened]
        summary = {"log": {"start": "0x0", "end": rows[-1]["zxid"]}, "troubles": []}
        happened.append(Txn(len(happened) + 1, 1, 7, 1))
        return rows if view == "log" else [summary]

    monkeypatch.setattr(history, "_inspected", inspected)
    ours = history.kept(tmp_path)
    assert not list(history.differences(CommittedHistory(happened, set()), ours))


@pytest.mark.trio
async def test_the_proxy_holds_traffic_back_and_closes_connections_on_request() -> None:
    async def echo(stream: trio.SocketStream) -> None:
        async for received in stream:
            await stream.send_all(received)

    async with trio.open_nursery() as nursery:
        listener, *_ = await nursery.start(partial(trio.serve_tcp, echo, 0, host="127.0.0.1"))
        proxy = QuorumProxy()
        await nursery.start(proxy.run, [("127.0.0.1", listener.socket.getsockname()[1])])
        async with await trio.open_tcp_stream(*proxy.addresses[0]) as stream:
            await stream.send_all(b"through")
            assert await stream.receive_some() == b"through"
            proxy.hold()
            await stream.send_all(b"held")
            with trio.move_on_after(0.05) as waiting:
                await stream.receive_some()
            assert waiting.cancelled_caught
            proxy.open()
            assert await stream.receive_some() == b"held"
            proxy.hang_up()
            assert await stream.receive_some() == b""
        nursery.cancel_scope.cancel()


@pytest.mark.first
@pytest.mark.heavy
@pytest.mark.interop
def test_an_observer_keeps_the_whole_history_of_an_ensemble_under_faults(capsys: pytest.CaptureFixture[str]) -> None:
    require_apache()
    assert cli.main(["--seconds", "20"]) == 0, capsys.readouterr().out
    assert re.search(r"^compared  [1-9]", capsys.readouterr().out, re.MULTILINE)
