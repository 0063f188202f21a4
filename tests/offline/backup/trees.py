"""Helpers that build in-memory trees for export, and compare trees with what clients saw."""

from base64 import b64decode
from collections.abc import Mapping
from typing import Any

from zkstore.model.record import data_of
from zkstore.model.tree import SessionRecord, Tree


def loaded(records: dict[bytes, bytes], sessions: dict[int, SessionRecord], zxid: int) -> Tree:
    """Return a tree with these records and sessions, without checking a digest."""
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
    """Assert that the tree matches what clients saw, given in the format of the samples."""
    assert {path.encode() for path in seen} == set(tree.records)
    for path, znode in seen.items():
        raw = path.encode()
        assert (data_of(tree.records[raw]) or b"") == b64decode(znode["data"] or ""), path
        assert list(tree.stat(raw)) == znode["stat"], path
        assert [list(entry) for entry in tree.acl(raw)] == znode["acl"], path
