"""Trees in memory: to be exported, and compared with what clients saw."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping
from typing import Any

from zkstore.model.record import data_of
from zkstore.model.tree import SessionRecord, Tree


def loaded(records: dict[bytes, bytes], sessions: dict[int, SessionRecord], zxid: int) -> Tree:
    """A tree of these, whatever its digest is."""
    tree = Tree()
    for path, record in records.items():
        tree.put(path, record)
        tree._index(path, record)
    for number, session in sessions.items():
        tree.open_session(number, session)
    tree.zxid = zxid
    tree.seal()
    return tree


def check_znodes(tree: Tree, seen: Mapping[str, Any]) -> None:
    """Whether the tree is what clients saw, as samples have it."""
    assert {path.encode() for path in seen} == set(tree.records)
    for path, znode in seen.items():
        raw = path.encode()
        assert (data_of(tree.records[raw]) or b"") == b64decode(znode["data"] or ""), path
        assert list(tree.stat(raw)) == znode["stat"], path
        assert [list(entry) for entry in tree.acl(raw)] == znode["acl"], path
