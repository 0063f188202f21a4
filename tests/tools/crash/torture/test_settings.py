"""The setting checks, on scenarios that each keep or violate one guarantee."""

import json

import pytest

from tools.crash.torture.evidence import SET, Evidence, JournalEntry, LoggedChange
from tools.crash.torture.settings import SettingRecipe

A, B = [1, "a"], [2, "b"]


@pytest.mark.parametrize(
    ("stored", "noted", "broken"),
    [
        ([A, B], [("saw", A), ("saw", A), ("told", A), ("told", B), ("ended", B), ("rested", None)], []),
        ([A, [1, "b"]], [], ["update lost"]),
        ([A, [2, "a"]], [], ["updated twice"]),
        ([A], [("saw", B)], ["value never stored"]),
        ([A, B], [("saw", B), ("saw", A)], ["value out of order"]),
        ([A, B], [("told", A), ("told", A)], ["value out of order"]),
        ([A, B], [("updated", B)], ["own update not shown"]),
        ([A, B], [("ended", A)], ["not the last value"]),
        ([A, B], [("rested", None)], ["not the last value"]),
    ],
)
def test_each_violation_is_found(
    stored: list[list[object]], noted: list[tuple[str, object]], broken: list[str]
) -> None:
    texts = [json.dumps({"count": count, "by": by}).encode() for count, by in stored]
    changes = [LoggedChange(1, 1, SET, "/setting-0/app/value", text) for text in texts]
    notes = [JournalEntry(0, "/setting-0", 0, "turn", what, {"value": value, "then": 1}) for what, value in noted]
    assert [kind for kind, _ in SettingRecipe().check(Evidence("/setting-0", notes, changes))] == broken
