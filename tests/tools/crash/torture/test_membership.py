"""The membership checks, on logs that each keep or violate one guarantee."""

from __future__ import annotations

import pytest

from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, JournalEntry, LoggedChange
from tools.crash.torture.membership import GroupRecipe

JOINED = [(1, CREATED, "m0", "a 0"), (2, CREATED, "m1", "b 0"), (1, SET, "m0", "a 1")]


@pytest.mark.parametrize(
    ("later", "notes", "broken"),
    [
        ([(9, DELETED, "m0", ""), (3, CREATED, "m2", "a 1")], {"saw": {"members": {"m2": "a 1"}}}, []),
        ([(3, CREATED, "m2", "a 1")], {}, ["registered twice"]),
        ([(2, DELETED, "m0", "")], {}, ["name stolen"]),
        ([(2, SET, "m0", "b 1")], {}, ["another's znode written"]),
        ([(1, SET, "m0", "a 0")], {}, ["data went back"]),
        ([], {"updated": {"text": "a 2"}}, ["update lost"]),
        ([], {"saw": {"members": {"m1": "a 1"}}}, ["member made up"]),
    ],
)
def test_each_violation_is_found(
    later: list[tuple[int, str, str, str]], notes: dict[str, dict[str, object]], broken: list[str]
) -> None:
    changes = [
        LoggedChange(zxid, session_id, what, f"/group-0/members/{name}", text.encode(), what == CREATED)
        for zxid, (session_id, what, name, text) in enumerate(JOINED + later)
    ]
    noted = [JournalEntry(0, "/group-0", 0, "a", what, facts) for what, facts in notes.items()]
    assert [each.kind for each in GroupRecipe().check(Evidence("/group-0", noted, changes))] == broken
