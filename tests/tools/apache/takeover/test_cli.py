"""The takeover test: its checks detect losses, and a real takeover passes."""

import pytest
import trio

from tests.offline.backup.apache_server import require_apache
from tools.apache.takeover import cli
from tools.apache.takeover.run import Attempt, TakeoverRound, violations
from tools.harness.real_runs.loads import COUNTER, PRESENT, WRITTEN, AcknowledgedWrites, LockHold
from tools.harness.real_runs.tree_comparison import SeenZnode
from zkstore.client import OPEN_ACL, Stat
from zkstore.errors import ConnectionLossError

STAT = Stat(1, 1, 0, 0, 0, 0, 0, 0, 1, 0, 1)
OWNER = 77


def znode(data: bytes, *, version: int = 0, owner: int = 0) -> SeenZnode:
    return SeenZnode(data, OPEN_ACL, STAT._replace(version=version, ephemeral_owner=owner))


async def answer(seconds: float = 0, *, lost: bool = False) -> None:
    await trio.sleep(seconds)
    if lost:
        raise ConnectionLossError("gone")


@pytest.mark.trio
async def test_an_unacknowledged_write_may_or_may_not_be_applied(autojump_clock: trio.testing.MockClock) -> None:
    record = AcknowledgedWrites()
    path = f"{WRITTEN}/a"
    await record.write(path, b"old", answer())
    with pytest.raises(ConnectionLossError):
        await record.write(path, b"new", answer(lost=True))
    rest = {COUNTER: znode(b"0")}
    for data in (b"old", b"new"):
        assert violations(record, [rest | {path: znode(data)}]) == []
    [missing] = violations(record, [rest])
    assert missing.startswith(f"{path} is missing")
    [other] = violations(record, [rest | {path: znode(b"other")}])
    assert b"other".hex() in other


def test_lost_duplicated_and_unexpected_znodes_are_found() -> None:
    record = AcknowledgedWrites(counts={5: "one"}, ephemerals={f"{PRESENT}/a": OWNER, f"{PRESENT}/b": OWNER})
    tree = {
        COUNTER: znode(b"5", version=4),
        f"{PRESENT}/b": znode(b"", owner=OWNER + 1),
        f"{PRESENT}/c": znode(b"", owner=OWNER),
        f"{WRITTEN}/d": znode(b""),
    }
    found = violations(record, [tree, tree])
    assert [next(word for word in ("/a", "/b", "/c", "/d", "at 4", "after 4") if word in each) for each in found] == [
        "/d",
        "/a",
        "/b",
        "/c",
        "at 4",
        "after 4",
    ]


def test_servers_with_different_trees_are_found() -> None:
    tree = {COUNTER: znode(b"0")}
    [difference] = violations(AcknowledgedWrites(), [tree, tree | {"/more": znode(b"")}])
    assert difference.startswith("/more")


def test_two_simultaneous_lock_holders_are_found() -> None:
    holds = [LockHold(1, 2, "a"), LockHold(3, 4, "b"), LockHold(3.9, 5, "c")]
    assert AcknowledgedWrites(holds=holds[:2]).overlapping_holds() == []
    assert AcknowledgedWrites(holds=holds[::-1]).overlapping_holds() == ["b and c held the lock at once, for 100.0 ms"]


@pytest.mark.trio
async def test_a_counter_value_that_two_clients_received_is_found() -> None:
    record = AcknowledgedWrites()
    record.counted(1, "a")
    record.counted(2, "b")
    assert record.problems == []
    record.counted(2, "a")
    assert record.problems == ["b and a were both told that they had counted to 2"]


def test_a_stall_is_measured_between_replies_and_up_to_the_end_of_the_interval() -> None:
    record = AcknowledgedWrites(acknowledged_s=[1.0, 2.5, 2.6])
    assert record.longest_gap_s(2.0, 3.0) == pytest.approx(1.5)
    assert record.longest_gap_s(2.55, 2.7) == pytest.approx(0.1)
    assert record.longest_gap_s(2.0, 9.0) == pytest.approx(6.4)
    assert AcknowledgedWrites().longest_gap_s(2.0, 9.0) == 7.0


def test_one_round_and_all_rounds_are_summarised_in_a_few_lines() -> None:
    clean = Attempt("", True, 0.25, [1, 0, 1], 1.5)
    faulty = Attempt("the command is killed after 0.20 s", False, 0.5, [0, 0, 0], 0.2)
    rounds = [TakeoverRound([clean], [], 700), TakeoverRound([faulty, clean], ["lost"], 800)]
    assert cli.line(rounds[1]) == (
        "the command is killed after 0.20 s, Apache goes on in 0.2 s, writes stalled for 0.50 s,"
        " 0 reconnections at most; then taken over in 1.5 s, writes stalled for 0.25 s, 1 reconnections at most;"
        " 800 writes, 1 problems"
    )
    told = cli.summary(rounds)
    assert "2 in 2 rounds, 1500 acknowledged writes, 1 rounds with problems" in told
    assert "0.25 s median" in told and "reconnected once in 2 of 2" in told


@pytest.mark.first
@pytest.mark.heavy
@pytest.mark.interop
def test_clients_lose_nothing_when_zkstore_takes_over(capsys: pytest.CaptureFixture[str]) -> None:
    require_apache()
    assert cli.main(["--rounds", "1"]) == 0, capsys.readouterr().out
    assert "takeovers  1 in 1 rounds" in capsys.readouterr().out
