"""Deleted znodes are grouped so that one tree of the past has all of a subtree."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from zkstore.history import deletions
from zkstore.model.txns import CREATE, DELETE, SET_DATA, CreateTxn, DeleteTxn, SetDataTxn, Txn
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.storage.segment_chain import SegmentEnd


class Log:
    """Words are txns: +create, ~ephemeral, -delete, =set. Others set the time (90s), session (@2) or epoch (e2)."""

    def __init__(self, words: str) -> None:
        self.by_zxid: dict[int, Txn] = {}
        self.read = zxid = 0
        time_ms = session = 1
        for word in words.split():
            head, path = (session, 0, time_ms), word[1:].encode()
            if word[0] in "+~":
                self.by_zxid[zxid := zxid + 1] = CreateTxn(CREATE, *head, path, b"", None, session * (word[0] == "~"))
            elif word[0] == "-":
                self.by_zxid[zxid := zxid + 1] = DeleteTxn(DELETE, *head, path)
            elif word[0] == "=":
                self.by_zxid[zxid := zxid + 1] = SetDataTxn(SET_DATA, *head, path, b"", 1)
            elif word[0] == "@":
                session = int(word[1:])
            elif word[0] == "e":
                zxid = int(word[1:]) << 32
            else:
                time_ms += 1000 * int(word[:-1])
        self.info = SourceInfo(Path(), "log", end=SegmentEnd(zxid, 0))

    def txns(self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None = None) -> Iterator[tuple[int, Txn]]:
        for zxid, txn in self.by_zxid.items():
            if after_zxid < zxid <= up_to_zxid:
                self.read += 1
                yield zxid, txn

    def deleted(self, *existing: bytes) -> Iterator[tuple[str, int, int]]:
        for each in deletions.newest_first(self, b"/", self.info.end.zxid, existing.__contains__):
            yield each.path.decode(), len(each.znodes), each.whole_zxid


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("+/a +/a/b +/a/b/c -/a/b/c @2 -/a/b @3 -/a", [("/a", 3, 3)]),
        ("+/a +/a/1 +/a/2 -/a/1 50s -/a/2 50s -/a", [("/a", 3, 3)]),
        ("+/a +/a/1 +/a/2 @2 -/a/1 50s @1 -/a/2 50s -/a", [("/a", 2, 4), ("/a/1", 1, 3)]),
        ("+/a +/a/1 -/a/1 61s -/a", [("/a", 1, 3), ("/a/1", 1, 2)]),
        ("+/a +/a/1 -/a/1 +/a/2 -/a/2 -/a", [("/a", 2, 4), ("/a/1", 1, 2)]),
        ("+/a +/a/1 -/a/1 =/a -/a", [("/a", 1, 4), ("/a/1", 1, 2)]),
        ("+/a +/a/1 -/a/1 @2 =/a @1 -/a", [("/a", 2, 2)]),
        ("+/a +/a/1 @3 -/a/1 @2 =/a @1 -/a", [("/a", 1, 4), ("/a/1", 1, 2)]),
        ("+/a ~/a/lock +/a/1 -/a/lock -/a/1 -/a", [("/a", 2, 4)]),
        ("+/a +/a/1 -/a/1 ~/a/lock -/a/lock -/a", [("/a", 2, 2)]),
        ("~/lock -/lock", []),
        ("+/a -/a +/a -/a", [("/a", 1, 3)]),
        ("+/a +/a/1 -/a/1 e7 -/a", [("/a", 2, 2)]),
    ],
)
def test_a_subtree_is_listed_with_its_size_and_its_last_whole_tree(words: str, expected: list[object]) -> None:
    assert list(Log(words).deleted()) == expected


def test_the_children_of_a_recreated_parent_are_listed_alone() -> None:
    assert list(Log("+/a +/a/1 -/a/1 -/a +/a").deleted(b"/a")) == [("/a/1", 1, 2)]


def test_a_long_deletion_across_epochs_is_one_subtree(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deletions, "_HELD_TXNS_MAX", 8)
    creates, deletes = ([f"{sign}/q/{number}" for number in range(100)] for sign in "+-")
    log = Log(" ".join(["+/q", *creates, *deletes[:50], "e1", " 9s ".join(deletes[50:]), "-/q"]))
    assert list(log.deleted()) == [("/q", 101, 101)]
    assert log.read < 2.5 * len(log.by_zxid)


def test_the_newest_deletion_does_not_need_the_whole_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deletions, "_HELD_TXNS_MAX", 8)
    log = Log("+/a" + " 61s =/a" * 100 + " -/a")
    assert next(log.deleted()) == ("/a", 1, 101)
    assert log.read == 8


def test_a_deletion_is_under_way_from_its_first_txn_until_its_last() -> None:
    log = Log("+/a +/a/1 +/a/2 -/a/1 -/a/2 -/a +/b")
    assert [zxid for zxid in range(8) if deletions.under_way(log, b"/a", zxid)] == [4, 5]
    assert deletions.under_way(Log("+/q +/q/1 -/q/1 +/q/2"), b"/q", 3) is None


def test_a_busy_lock_does_not_prolong_the_search_for_a_deletion_under_way() -> None:
    log = Log("+/a" + " ~/a/lock 10s -/a/lock" * 100)
    assert deletions.under_way(log, b"/a", 1) is None
    assert log.read < 20
    assert deletions.under_way(Log("+/a +/a/1 +/a/2 -/a/1 ~/a/lock 50s -/a/2 -/a/lock 50s -/a"), b"/a", 4)
