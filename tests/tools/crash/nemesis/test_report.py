"""The crash test's reports: statistics, text and picture."""

from typing import Any
from xml.etree import ElementTree

from tests.tools.crash.nemesis.sample_records import record
from tools.crash.nemesis.report import picture, summary, text


def report(*records: dict[str, Any]) -> str:
    return "\n".join(text(summary(records, 11.0)))


def test_the_statistics_of_all_runs_are_summed() -> None:
    found = summary([record(), record(lane=2)], 11.0)
    assert (found["runs"], found["faults"], found["starts"], found["answered"]) == (2, {"Kill": 6}, 8, 1_980)
    assert found["recovery_ms"]["all"] == {"count": 6, "median": 300, "p99": 900, "worst": 900}
    assert (found["unavailable_s"], found["load_s"], found["history_was_dropped_in"]) == (4.0, 20.0, 2)


def test_a_busy_machine_is_reported() -> None:
    assert "busy" not in report(record())
    assert "clients sent requests up to 1,500 ms late" in report(record(), {**record(), "late_ms": 1_500})


def test_a_passing_test_says_that_nothing_was_lost() -> None:
    said = report(record())
    assert "Kill 3" in said
    assert "lost       nothing: 400 replies" in said
    assert "wrong      nothing, in 900 checks" in said
    assert "in 20% of the time" in said
    assert "2 more were hit again" in said
    assert "| Kill " in said


def test_losses_and_other_problems_are_reported_with_the_case_to_replay() -> None:
    said = report(record("survival at 0x7: gone", "reads at 0x8: odd"))
    assert "lost       1 PROBLEMS" in said
    assert "wrong      2 PROBLEMS" in said
    assert "survival at 0x7: gone" in said
    assert "data and logs are kept in here/nemesis-1; to try again" in said
    assert "--replay here/nemesis-1.json" in said


def test_runs_that_could_not_be_checked_are_reported() -> None:
    assert "CANNOT" not in report(record())
    assert "1 of the runs CANNOT BE CHECKED" in report(record(), {**record(), "judged": False})


def test_the_list_of_problems_is_limited() -> None:
    said = report(record(*(f"reads at {number:#x}: odd" for number in range(30))))
    assert "and 20 more" in said


def test_a_test_without_any_recovery_has_no_table() -> None:
    assert "median" not in report(record(took_ms=()))


def test_a_picture_is_valid_xml_and_has_a_row_for_each_lane() -> None:
    drawn = picture([record(), record(lane=2)], "kill & more")
    root = ElementTree.fromstring(drawn)
    said = [element.text for element in root.iter("{http://www.w3.org/2000/svg}text")]
    assert "kill & more" in said
    assert {"lane 1", "lane 2"} <= set(said)
    assert "100 /s" in said


def test_a_picture_of_nothing_can_be_drawn() -> None:
    assert ElementTree.fromstring(picture([], "nothing")).tag.endswith("svg")
