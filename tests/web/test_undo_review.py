"""The web UI's preview of an undo."""

from functools import partial
from typing import Any

from zkstore.limits import FRAME_BYTES_MAX
from zkstore.restoring import executor, planner
from zkstore.restoring.planner import StepVerb, SubtreeWrite
from zkstore.web.writing import previews
from zkstore.web.writing.actions import Action


def preview_of(steps: list[SubtreeWrite]) -> dict[str, Any]:
    plan = planner.Plan([], steps)
    return previews.value(Action(plan, partial(executor.execute, plan=plan), list), FRAME_BYTES_MAX)


def test_an_undo_takes_as_many_requests_as_its_bytes_need_and_not_its_letters() -> None:
    steps = [SubtreeWrite(StepVerb.DELETE, f"/{'ж' * 500}{number}") for number in range(1_100)]
    assert not preview_of(steps)["is_at_once"]


def test_a_preview_of_a_long_value_has_each_line_that_differs_and_no_other() -> None:
    was = b"".join(b"key%d = value\n" % number for number in range(20_000))
    data = was.replace(b"key3 =", b"a longer key3 =").replace(b"key19000 = value\n", b"")
    [step] = preview_of([SubtreeWrite(StepVerb.SET, "/a", data, was=was)])["steps"]
    changed = [row for row in step["difference"] if row[0] in "-+"]
    assert changed == [("-", "key3 = value"), ("+", "a longer key3 = value"), ("-", "key19000 = value")]
    assert step["bytes_left_out"] == 0


def test_a_preview_says_how_much_of_a_new_value_it_leaves_out() -> None:
    [step] = preview_of([SubtreeWrite(StepVerb.CREATE, "/a", "ж".encode() * 3_000)])["steps"]
    assert (step["difference"], step["bytes_left_out"]) == ([("+", "ж" * 1_000)], 4_000)


def test_a_preview_of_many_long_values_names_all_and_compares_the_first() -> None:
    was, data = b"x" * 1_000_000, b"y"
    steps = preview_of([SubtreeWrite(StepVerb.SET, f"/{number}", data, was=was) for number in range(20)])["steps"]
    assert [bool(step["difference"]) for step in steps] == [True] * 9 + [False] * 11
    assert steps[-1]["bytes_left_out"] == 1_000_001
