"""The membership checks, on logs that each keep or violate one guarantee."""

from typing import NamedTuple

import pytest

from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, JournalEntry, LoggedChange
from tools.crash.torture.membership import GroupRecipe


class Write(NamedTuple):
    """A write to a member's znode. `text` is the member's name and the number of its update."""

    what: str
    znode: str
    text: str
    session_id: int


JOINED = [
    Write(CREATED, "m0", "a 0", session_id=1),
    Write(CREATED, "m1", "b 0", session_id=2),
    Write(SET, "m0", "a 1", session_id=1),
]


@pytest.mark.parametrize(
    ("later", "notes", "broken"),
    [
        (
            [Write(DELETED, "m0", "", session_id=9), Write(CREATED, "m2", "a 1", session_id=3)],
            {"saw": {"members": {"m2": "a 1"}}},
            [],
        ),
        ([Write(CREATED, "m2", "a 1", session_id=3)], {}, ["registered twice"]),
        ([Write(DELETED, "m0", "", session_id=2)], {}, ["name stolen"]),
        ([Write(SET, "m0", "b 1", session_id=2)], {}, ["another's znode written"]),
        ([Write(SET, "m0", "a 0", session_id=1)], {}, ["data went back"]),
        ([], {"updated": {"text": "a 2"}}, ["update lost"]),
        ([], {"saw": {"members": {"m1": "a 1"}}}, ["member made up"]),
    ],
)
def test_each_violation_is_found(later: list[Write], notes: dict[str, dict[str, object]], broken: list[str]) -> None:
    changes = [
        LoggedChange(zxid, session_id, what, f"/group-0/members/{znode}", text.encode(), what == CREATED)
        for zxid, (what, znode, text, session_id) in enumerate(JOINED + later)
    ]
    noted = [JournalEntry(0, "/group-0", 0, "a", what, facts) for what, facts in notes.items()]
    assert [each.kind for each in GroupRecipe().check(Evidence("/group-0", noted, changes))] == broken
