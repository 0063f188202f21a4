"""The mirror checks find each kind of violation."""

from typing import Any
from zlib import crc32

import pytest

from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, JournalEntry, LoggedChange
from tools.crash.torture.mirrors import MirrorRecipe, digest_of_changes, digest_of_tree

LOG = [(1, CREATED, "/m", b""), (2, CREATED, "/m/a", b"1"), (3, SET, "/m/a", b"2"), (4, DELETED, "/m/a", b"")]
ONE, TWO = ("/m/a", 2, crc32(b"1")), ("/m/a", 3, crc32(b"2"))


def read(*indexes: int) -> tuple[str, dict[str, Any]]:
    digest = digest_of_changes(LOG[index] for index in indexes)
    return "read", {"after": 1, "zxid": 4, "count": len(indexes), "digest": digest}


def held(zxid: int, data: bytes, resident_mib: int = 30) -> tuple[str, dict[str, Any]]:
    return "held", {"zxid": zxid, "digest": digest_of_tree({"/m": b"", "/m/a": data}), "resident_mib": resident_mib}


def ended(*wrong: str) -> tuple[str, dict[str, Any]]:
    return "ended", {"wrong": wrong, "digest": digest_of_tree({"/m": b""})}


@pytest.mark.parametrize(
    ("noted", "kinds"),
    [
        ([read(1, 2, 3), held(2, b"1"), held(3, b"2"), ("compared", {"versions": [ONE, TWO]}), ended()], []),
        ([read(1, 3)], ["changes differ from the log"]),
        ([read(1, 2, 2, 3)], ["changes differ from the log"]),
        ([read(2, 1, 3)], ["changes differ from the log"]),
        ([("compared", {"versions": [TWO, ONE]})], ["change out of order"]),
        ([("compared", {"versions": [("/m/a", 3, crc32(b"1"))]})], ["version never written"]),
        ([held(3, b"1")], ["copy of no moment"]),
        ([ended("/m")], ["copy differs from the server"]),
        ([held(2, b"1"), held(3, b"2", 500)], ["memory not bounded"]),
    ],
)
def test_the_copiers_journal_entries_are_checked_against_the_log(
    noted: list[tuple[str, dict[str, Any]]], kinds: list[str]
) -> None:
    notes = [JournalEntry(0.0, "/m", 1, "turn", what, facts) for what, facts in noted]
    evidence = Evidence("/m", notes, [LoggedChange(zxid, 7, *rest) for zxid, *rest in LOG])
    assert [broken.kind for broken in MirrorRecipe().check(evidence)] == kinds
