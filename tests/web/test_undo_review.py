"""The web UI's preview of an undo."""

import base64
from functools import partial
from typing import Any

import pytest

from zkstore.client.restoring import executor, planner
from zkstore.client.restoring.planner import StepVerb, SubtreeWrite
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.web.writing import previews
from zkstore.web.writing.actions import Action


def preview_of(steps: list[SubtreeWrite]) -> dict[str, Any]:
    plan = planner.Plan([], steps)
    return previews.value(Action(plan, partial(executor.execute, plan=plan), list), FRAME_BYTES_MAX)


def test_an_undo_takes_as_many_requests_as_its_bytes_need_and_not_its_letters() -> None:
    steps = [SubtreeWrite(StepVerb.DELETE, f"/{'ж' * 500}{number}") for number in range(1_100)]
    assert not preview_of(steps)["is_at_once"]


@pytest.mark.parametrize(
    ("was", "to", "shown"),
    [
        (b"x=1\n" * 2_000 + b"end=1", b"x=1\n" * 2_000 + b"end=2", ("end=1", "end=2")),
        (("ж" * 3_000 + "1").encode(), ("ж" * 3_000 + "2").encode(), ("ж" * 100 + "1", "ж" * 100 + "2")),
        (("a" + "ж" * 3_000 + "1").encode(), ("a" + "ж" * 3_000).encode(), ("ж" * 100 + "1", "ж" * 100)),
        (b"1" + b"x" * 3_000, b"2" + b"x" * 3_000, ("1" + "x" * 1_999, "2" + "x" * 1_999)),
        (b"x\n" * 3_000, b"x\n" * 3_000 + b"y", ("", "y")),
        (None, b"x" * 3_000, ("", "x" * 2_000)),
    ],
)
def test_an_undo_shows_the_part_of_long_data_that_it_changes(
    was: bytes | None, to: bytes, shown: tuple[str, str]
) -> None:
    [step] = preview_of([SubtreeWrite(StepVerb.SET, "/a", to, was=was)])["steps"]
    assert tuple(base64.b64decode(step[name]["data"]).decode() for name in ("was", "to")) == shown
    assert not step["to"]["is_whole"]
