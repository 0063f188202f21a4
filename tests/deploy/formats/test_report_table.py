"""How reports are judged against a subtree."""

import pytest

from tests.deploy.formats.deploy_trees import file, folder, stat
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.report_table import Group, Line, Patience, ReportState, Subtree
from zkstore.deploy.formats.reports import Answer, Kind, Report, Verdict

SESSION = 7
TREE = {
    "/shop": folder(["a", "b", "secret"], 20, "two"),
    "/shop/a": file(20),
    "/shop/b": file(10, children=1, pzxid=30),
    "/shop/b/lock": file(30),
}
SHOP = Subtree("/shop", TREE, skipped=["/shop/secret"])
FOLLOWER = Report("/shop", 20, "", "web1", "a1", Kind.FOLLOWER, "/live", SESSION, PushedVersion("one"))
PROGRAM = FOLLOWER._replace(path="/shop/b", zxid=10, kind=Kind.PROGRAM, folder="")
OLD = Report("/shop", 20, "", "web1")
PASSED = Answer(25, Verdict.PASSED)


def group(*reports, others=(), unreadable=0, hides_trials=False):
    znodes = {f"/hosts/m{n}": (each.encode(), stat(100, owner=SESSION)) for n, each in enumerate(reports)} | dict(
        others
    )
    children = sum(path.count("/") == 2 for path in znodes) + unreadable
    return Group("/hosts", {"/hosts": file(1, children=children)} | znodes, hides_trials)


@pytest.mark.parametrize(
    ("report", "state", "version", "sentences"),
    [
        (FOLLOWER, ReportState.CURRENT, "two", None),
        (FOLLOWER._replace(zxid=99), ReportState.CURRENT, "one", None),  # It has read a later state than the judge.
        (FOLLOWER._replace(path="/"), ReportState.CURRENT, "one", None),
        (FOLLOWER._replace(zxid=19), ReportState.UPDATING, "one", "late"),
        (FOLLOWER._replace(session_id=6), ReportState.UPDATING, "one", "late"),
        (FOLLOWER._replace(answer=PASSED), ReportState.UPDATING, "one", "late"),
        (FOLLOWER._replace(problem="no"), ReportState.FAILED, "one", "failed"),
        (FOLLOWER._replace(problem="no", zxid=19), ReportState.FAILED, "one", "late"),
        (FOLLOWER._replace(path="/shop/typo"), ReportState.FAILED, "one", "failed"),
        (FOLLOWER._replace(path="/shop/secret/x"), ReportState.UNKNOWN, "one", "unrelated"),
        (FOLLOWER._replace(path="/shop/secret", problem="no"), ReportState.FAILED, "one", "unrelated"),
        (OLD, ReportState.CURRENT, "two", None),
        (OLD._replace(zxid=19), ReportState.UPDATING, "", "late"),
        (OLD._replace(zxid=100), ReportState.UPDATING, "", "late"),  # from before a wipe
        (PROGRAM, ReportState.CURRENT, "two", None),
        (PROGRAM._replace(path="/shop/a"), ReportState.UPDATING, "one", "late"),
        (PROGRAM._replace(path="/shop/default", zxid=0, runs=None), ReportState.CURRENT, "", None),
        (PROGRAM._replace(path="/shop/deleted"), ReportState.UPDATING, "one", "late"),
        (PROGRAM._replace(path="/shop/default", zxid=0, session_id=0), ReportState.UPDATING, "one", "late"),
    ],
)
def test_the_table_and_the_push_judge_a_report_alike(report, state, version, sentences):
    table = SHOP.judge(group(report))
    assert [(line.state, line.version) for line in table.lines()] == [(state, version)]
    assert table.is_well == (state is not ReportState.FAILED)
    arrival = table.arrival()
    kinds = [kind for kind in ("failed", "late", "unrelated") if getattr(arrival, kind)]
    assert (arrival.applied, kinds) == ((0, [sentences]) if sentences else (1, []))


@pytest.mark.parametrize("report", [FOLLOWER._replace(path="/shopping", problem="no"), PROGRAM._replace(path="/")])
def test_a_target_of_another_path_counts_neither_way(report):
    table = SHOP.judge(group(report))
    assert (table.rows, table.head_count, table.is_well) == ([], 0, True)
    assert "which is not part of this push" in table.arrival().unrelated[0]


@pytest.mark.parametrize("stray", [None, b"stray"])
def test_a_change_counts_below_a_subfolder_that_has_lost_its_listing(stray):
    tree = {
        "/shop": folder({"sub": listing.FOLDER}, 10),
        "/shop/sub": file(15, stray, children=1),
        "/shop/sub/a": file(20),
    }
    for zxid, state in ((19, ReportState.UPDATING), (20, ReportState.CURRENT)):
        (line,) = Subtree("/shop", tree).judge(group(FOLLOWER._replace(zxid=zxid))).lines()
        assert line.state is state


def test_equal_rows_fold_and_the_worst_come_first():
    table = SHOP.judge(group(PROGRAM, PROGRAM, FOLLOWER._replace(host="web2", problem="no")))
    assert table.lines() == [
        Line("web2:/live", "/shop", ReportState.FAILED, "one", "no"),
        Line("web1", "/shop/b", ReportState.CURRENT, "two", "", members=2),
    ]
    assert (table.head_count, table.arrival().applied) == (2, 1)


def test_an_ephemeral_that_is_no_report_fails_but_other_znodes_are_ignored():
    others = {"/hosts/x": file(5, b"idle", owner=9), "/hosts/trials": file(5), "/hosts/trials/turn-b": file(5, owner=9)}
    assert SHOP.judge(group(others=others)).arrival().failed == ["/hosts/x: its data is no report of `zkstore follow`"]


def test_an_unreadable_report_is_not_well_but_unreadable_trials_are():
    assert SHOP.judge(group(FOLLOWER, unreadable=1, hides_trials=True)).is_well
    table = SHOP.judge(group(FOLLOWER, unreadable=2, hides_trials=True))
    assert not table.is_well
    assert table.arrival().late == ["you may not read 1 of the reports in /hosts"]


def states(timeline, **options):
    """Return the state of one follower at each moment, given the zxids of its file and of its report."""
    patience, found = Patience(), []
    for now_s, needed, reported in timeline:
        table = Subtree("/shop", {"/shop": file(needed)}).judge(group(FOLLOWER._replace(zxid=reported), **options))
        found.append(patience.apply(table, now_s).rows[0].state.value)
    return found


def test_a_target_is_behind_once_it_has_lacked_one_change_for_two_seconds():
    timeline = [(0, 5, 4), (1.9, 6, 4), (2, 7, 4), (9, 7, 7), (10, 8, 7)]
    assert states(timeline) == ["updating", "updating", "behind", "current", "updating"]


def test_a_target_that_keeps_up_with_a_busy_writer_is_never_behind():
    assert set(states([(second, second + 5, second + 4) for second in range(9)])) == {"updating"}


def test_a_target_with_a_turn_is_never_behind():
    turn = {"/hosts/trials": file(5), "/hosts/trials/turn-a1": file(5, owner=9)}
    assert set(states([(0, 5, 4), (60, 5, 4)], others=turn)) == {"in a trial"}


def test_a_later_state_of_a_group_decodes_only_its_new_reports_and_keeps_no_old_one():
    damaged = {"/hosts/damaged": (b"?", stat(100, owner=SESSION))}
    earlier = group(FOLLOWER, OLD, others=damaged).after(None)
    plain = group(FOLLOWER, PROGRAM, others=damaged)
    later = plain.after(earlier)
    assert later.reports()["/hosts/m0"] is earlier.reports()["/hosts/m0"]
    assert OLD.encode() not in later.decoded
    assert (SHOP.judge(later), later.targets()) == (SHOP.judge(plain), plain.targets())
