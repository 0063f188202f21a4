"""The state that outlives roles: the disk queue, the log's end and durable end, the commit point and configurations."""

from __future__ import annotations

import pytest

from tests.consensus.harness import make_chain, members
from tests.consensus.script import Script
from zkstore.consensus import effects as fx
from zkstore.consensus.learning.validation import refuses_snapshot
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.reasons import Reason

CHAIN = make_chain(1, 2, 3, 4)


def appended(script: Script, count: int) -> None:
    for segment in CHAIN[:count]:
        script.core.append(segment)


def test_the_durable_end_follows_the_disk_and_the_end_runs_ahead() -> None:
    script = Script()
    appended(script, 2)
    assert script.core.end.zxid == 2 and script.core.durable.zxid == 0 and not script.core.is_disk_idle
    script.disk_step()
    assert script.core.durable == (1, CHAIN[0].crc)
    script.disk_step()
    assert script.core.durable == script.core.end and script.core.is_disk_idle and script.core.backlog_bytes == 0


def test_a_cut_after_appends_moves_the_durable_end_back_when_its_turn_comes() -> None:
    script = Script()
    appended(script, 3)
    script.core.truncate(LogPosition(1, CHAIN[0].crc))
    assert script.core.end.zxid == 1
    for durable in (1, 2, 3, 1):
        script.disk_step()
        assert script.core.durable.zxid == durable
    assert script.all(fx.Dropped) == [fx.Dropped(1)]


def test_the_disk_reports_in_order_or_not_at_all() -> None:
    script = Script()
    appended(script, 2)
    with pytest.raises(AssertionError, match="not what the disk was to do next"):
        script.core.finish(fx.Append(CHAIN[1]))
    with pytest.raises(AssertionError, match="not what the disk was to do next"):
        script.core.fail(fx.Append(CHAIN[1]))


def test_what_the_disk_loses_is_dropped() -> None:
    script = Script()
    appended(script, 3)
    script.disk_step()
    script.core.fail(fx.Append(CHAIN[1]))
    assert script.core.end == script.core.durable == (1, CHAIN[0].crc) and script.core.is_disk_idle
    assert script.all(fx.Dropped) == [fx.Dropped(1)]


def test_a_failed_truncation_leaves_the_log_as_it_was() -> None:
    script = Script(*CHAIN)
    script.core.truncate(LogPosition(2, CHAIN[1].crc))
    script.core.fail(fx.TruncateLog(2, CHAIN[1].crc))
    assert script.core.end.zxid == 4 and script.all(fx.Dropped) == []
    assert script.core.is_end(3)


def test_a_snapshot_may_end_among_the_committed_txns_that_a_failed_disk_has_dropped() -> None:
    script = Script()
    appended(script, 3)
    script.disk_step()
    script.core.commit_to(3)
    script.core.fail(script.asked[0])
    assert not refuses_snapshot(script.core, 3, 1, 2)
    assert refuses_snapshot(script.core, 3, 1, 0)


def test_commits_are_reported_only_up_to_the_durable_end() -> None:
    script = Script()
    appended(script, 3)
    script.disk_step()
    script.core.commit_to(3)
    assert script.all(fx.Committed) == [fx.Committed(1)]
    script.disk_all()
    assert [effect.zxid for effect in script.all(fx.Committed)] == [1, 2, 3]
    script.core.commit_to(2)
    assert len(script.all(fx.Committed)) == 3


def test_what_is_not_in_the_log_is_not_committed() -> None:
    script = Script()
    with pytest.raises(AssertionError, match="not in the log"):
        script.core.commit_to(1)


def test_ends_are_known_on_disk_and_on_the_way_there() -> None:
    chain = make_chain(2, 4, 6)
    script = Script(chain[0], chain[1])
    script.core.append(chain[2])
    assert [zxid for zxid in range(9) if script.core.is_end(zxid)] == [0, 2, 4, 6]
    script.disk_all()
    script.core.commit_to(6)
    assert [zxid for zxid in range(9) if script.core.is_end(zxid)] == [0, 2, 4, 6]


def test_promises_only_grow_and_come_before_adoption() -> None:
    script = Script(promised=3, adopted=2)
    with pytest.raises(AssertionError, match="only grow"):
        script.core.promise(3)
    with pytest.raises(AssertionError, match="before it is adopted"):
        script.core.adopt(4)
    script.core.adopt(3)
    script.disk_step()
    assert script.core.adopted_epoch == 3


def test_a_snapshot_is_the_state_once_it_is_installed() -> None:
    script = Script(*CHAIN)
    script.core.install_begin(9, 7, 0)
    script.core.install_rows(((b"key", b"value"),))
    script.core.install(LogPosition(9, 7), ())
    assert script.core.backlog_bytes == 8
    script.disk_all()
    assert script.core.durable == (9, 7) and script.core.committed_zxid == 9 and script.core.backlog_bytes == 0
    assert script.all(fx.Replaced) == [fx.Replaced(9)]


def test_two_configurations_decide_until_the_new_one_is_committed() -> None:
    script = Script(*CHAIN)
    new = members(3, 4, 5, version=4)
    script.core.config_logged(new, 4)
    assert not script.core.has_quorum({1, 2}) and not script.core.has_quorum({4, 5})
    assert script.core.has_quorum({2, 3, 4})
    assert (
        script.core.is_voter(1)
        and script.core.is_voter(5)
        and script.core.is_member(4)
        and not script.core.is_member(9)
    )
    script.core.commit_to(4)
    assert script.core.config == new and script.core.pending is None
    assert script.core.has_quorum({4, 5}) and not script.core.is_voter(1)


def test_a_truncated_reconfiguration_is_discarded() -> None:
    script = Script(*CHAIN)
    script.core.config_logged(members(3, 4, 5, version=4), 4)
    script.core.truncate(LogPosition(3, CHAIN[2].crc))
    assert script.core.pending is not None, "until it is off the disk it counts"
    script.disk_all()
    assert script.core.pending is None and script.core.has_quorum({1, 2})


def test_a_reconfiguration_replaced_by_a_snapshot_is_discarded() -> None:
    """Otherwise the next commit would put in force a configuration that no other server knows."""
    script = Script(*CHAIN)
    script.core.config_logged(members(3, 4, 5, version=4), 4)
    script.core.install_begin(9, 7, 0)
    script.core.install(LogPosition(9, 7), ())
    script.disk_all()
    assert script.core.pending is None and script.core.config.version == 0 and script.core.has_quorum({1, 2})


def test_a_second_reconfiguration_proves_that_the_first_is_committed() -> None:
    script = Script(*CHAIN)
    first, second = members(3, 4, 5, version=2), members(4, 5, 6, version=4)
    script.core.config_logged(first, 2)
    script.core.config_logged(second, 4)
    assert script.core.config == first and script.core.pending == (4, second)


def test_a_configuration_that_was_applied_or_came_with_a_snapshot_counts_unless_it_is_old() -> None:
    script = Script(*CHAIN, committed=4, config=members(1, 2, 3, version=3))
    script.core.config_logged(members(3, 4, 5, version=4), 4)
    assert script.core.config.version == 4, "known to be committed already"
    script.core.config_committed(members(1, 2, 3, version=2))
    assert script.core.config.version == 4
    script.core.config_logged(members(3, 4, version=6), 6)
    script.core.config_committed(members(3, 4, version=6))
    assert script.core.config.version == 6 and script.core.pending is None


def test_the_first_reason_to_leave_counts() -> None:
    script = Script()
    script.core.leave(Reason.BAD_MESSAGE, "first", first_choice=2)
    script.core.leave(Reason.BAD_MESSAGE, "second", first_choice=3)
    assert script.core.leaving == "first" and script.core.first_choice == 2


def test_a_stop_is_reported_once() -> None:
    script = Script()
    script.core.stop("I1", 1, "so")
    script.core.stop("I2", 2, "or so")
    assert script.all(fx.Stop) == [fx.Stop("I1", 1, "so")]
