"""Folding shortens the list of deletions, and loses none."""

import pytest

from tests.history.logs import Log
from zkstore.history import deletions, floods

TASKS = " ".join(f"@2 +/q/t{n} +/q/t{n}/state @1 -/q/t{n}/state -/q/t{n}" for n in range(30))


def by_own_sessions(count: int) -> str:
    return " ".join(f"@{n + 1} +/q/c{n} -/q/c{n}" for n in range(count))


@pytest.mark.parametrize(
    ("words", "own_rows", "folded"),
    [
        (TASKS, [], [30]),
        (f"+/q/x +/q/x/y @3 -/q/x/y -/q/x {TASKS}", ["/q/x"], [30]),
        (f"+/q/config {TASKS} -/q/config", ["/q/config"], [30]),
        (by_own_sessions(20), [f"/q/c{n}" for n in range(20)], []),
        (by_own_sessions(21), ["/q/c18", "/q/c19", "/q/c20"], [18]),
        (TASKS.replace("/q", ""), [f"/t{n}" for n in range(30)], []),
        (f"{TASKS} +/r +/r/job-0000000001 -/r/job-0000000001", [], [30, 1]),
    ],
    ids=["worker", "other session", "other size", "few", "many sessions", "top level", "routine last"],
)
def test_each_deletion_has_its_own_row_or_is_in_one_flood(words: str, own_rows: list[str], folded: list[int]) -> None:
    log = Log(f"+/q {words}")
    found = deletions.between(log, b"/", 0, log.zxid, log.zxid)
    kept, rows = floods.fold(found)
    assert [each.path.decode() for each in reversed(kept)] == own_rows
    assert [len(row.deletions) for row in rows] == folded
    assert {*kept, *(each for row in rows for each in row.deletions)} == set(found)


def test_warnings_advise_a_first_attempt_and_only_count_a_flood() -> None:
    log = Log(f"+/q +/q/config @3 -/q/config {TASKS} @4 -/q")
    zxid = log.zxid - 1
    attempt, flood = floods.warnings_of(deletions.missing_at(log, b"/q", zxid), zxid, lambda _: "Do this", "the list")
    assert attempt.endswith("/q/config. Do this")
    assert flood.endswith("not reverted (60); see the list")
