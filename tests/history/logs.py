"""A history in memory, which a test writes in a few words. It keeps the whole tree of every zxid."""

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from zkstore.errors import NotEmptyError
from zkstore.model import apply, txns
from zkstore.model.paths import is_at_or_below
from zkstore.model.record import CONTAINER_OWNER, stat_of
from zkstore.model.tree import Tree
from zkstore.offline.inspection.source_info import SourceInfo, ZxidRange
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.segment_chain import SegmentEnd


class WholeTree(NamedTuple):
    zxid: int
    records: dict[bytes, bytes]

    def get(self, path: bytes) -> bytes | None:
        return self.records.get(path)

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        return {path: self.get(path) for path in paths}

    def slices(self, below: bytes) -> Iterator[Rows]:
        yield sorted((path, record) for path, record in self.records.items() if is_at_or_below(path, below))


class Log:
    """Most words are txns, and the data that one writes is its zxid.

    +create, _create without data, ~ephemeral, &container, =set, %setAcl, -delete (which may fail with NotEmpty).
    Other words set the time (90s), the session (@2) or the epoch (e2), or purge the log so far (|).
    """

    archive_hint = ""

    def __init__(self, words: str = "") -> None:
        self.tree = Tree.new()
        self.by_zxid: dict[int, txns.Txn] = {}
        self.read = self.zxid = 0
        self.info = SourceInfo(Path(), "log")
        self._time_ms = self._session_id = 1
        self._trees = {0: dict(self.tree.records)}
        self.add(words)

    def add(self, words: str) -> None:
        for word in words.split():
            if word[0] == "@":
                self._session_id = int(word[1:])
            elif word[0] == "e":
                self.zxid = int(word[1:]) << 32
            elif word[0].isdigit():
                self._time_ms += 1000 * int(word[:-1])
            elif word == "|":
                self.by_zxid.clear()
                self.info.start = SegmentEnd(self.zxid, 0)
            else:
                self.zxid += 1
                self.by_zxid[self.zxid] = self._txn(word[0], word[1:].encode())
                apply.apply(self.tree, self.zxid, self.by_zxid[self.zxid])
                self._trees[self.zxid] = dict(self.tree.records)
        self.info.end = SegmentEnd(self.zxid, 0)
        self.info.reach = [ZxidRange(self.info.start.zxid, self.zxid)]

    def _txn(self, sign: str, path: bytes) -> txns.Txn:
        head, data = (self._session_id, 0, self._time_ms), b"" if sign == "_" else b"%d" % self.zxid
        if sign in "+_~&":
            owner = {"~": self._session_id, "&": CONTAINER_OWNER}.get(sign, 0)
            return txns.CreateTxn(txns.CREATE, *head, path, data, None, owner)
        stat = stat_of(self.tree.records[path])
        if sign == "=":
            return txns.SetDataTxn(txns.SET_DATA, *head, path, data, stat.version + 1)
        if sign == "%":
            return txns.SetAclTxn(txns.SET_ACL, *head, path, ((31, "sasl", data.decode()),), stat.aversion + 1)
        if stat.num_children:
            return txns.ErrorTxn(txns.ERROR, *head, NotEmptyError.code)
        return txns.DeleteTxn(txns.DELETE, *head, path)

    def txns(
        self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None = None
    ) -> Iterator[tuple[int, txns.Txn]]:
        for zxid, txn in self.by_zxid.items():
            if after_zxid < zxid <= up_to_zxid:
                self.read += 1
                yield zxid, txn

    def traced_view(self, zxid: int | None = None) -> WholeTree:
        newest_zxid = max(each for each in self._trees if zxid is None or each <= zxid)
        return WholeTree(newest_zxid, self._trees[newest_zxid])
