"""Quotas: the usage in the stats znode, and which quota a change counts towards."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.model.tree_builder import TreeBuilder
from zkstore.model import quotas
from zkstore.model.quotas import Quota
from zkstore.model.record import data_of
from zkstore.model.tree import Tree


@pytest.mark.parametrize(
    ("text", "quota"),
    [
        (b"count=10,bytes=-1", Quota(10, -1, -1, -1)),
        (b"count=10,bytes=-1=;byteHardLimit=1000;countHardLimit=20", Quota(10, -1, 20, 1000)),
        (b"count=-1,bytes=5=;byteHardLimit=7", Quota(-1, 5, -1, 7)),
        (b"bytes=,count=3", Quota(3, -1, -1, -1)),
        (b"", Quota()),
        (None, Quota()),
        (b"nonsense", Quota()),
    ],
)
def test_limits_are_read_as_clients_of_all_ages_write_them(text: bytes | None, quota: Quota) -> None:
    assert quotas.parse(text) == quota


def test_a_new_stats_znode_gets_the_real_usage_instead_of_what_was_written() -> None:
    builder = TreeBuilder()
    builder.create(b"/app", b"12345")
    builder.create(b"/app/child", b"123")
    builder.set_quota(b"/app", b"count=10,bytes=100")
    assert builder.usage(b"/app") == b"count=2,bytes=8"


def test_changes_below_are_counted_without_a_trace_in_the_stat() -> None:
    builder = TreeBuilder()
    builder.create(b"/app", b"12345")
    builder.set_quota(b"/app", b"count=10,bytes=100")
    before = builder.tree.stat(b"/zookeeper/quota/app/zookeeper_stats")
    builder.create(b"/app/a", b"1234567")
    builder.set(b"/app/a", b"12")
    builder.create(b"/app/b", None)
    builder.delete(b"/app/a")
    assert builder.usage(b"/app") == b"count=2,bytes=5"
    after = builder.tree.stat(b"/zookeeper/quota/app/zookeeper_stats")
    assert after._replace(data_length=0) == before._replace(data_length=0)


def test_a_sibling_with_the_same_beginning_is_not_counted() -> None:
    builder = TreeBuilder()
    builder.create(b"/app")
    builder.set_quota(b"/app", b"count=10,bytes=100")
    builder.create(b"/application", b"123")
    assert builder.usage(b"/app") == b"count=1,bytes=0"


def test_of_nested_quotas_the_deepest_counts() -> None:
    builder = TreeBuilder()
    builder.create(b"/a")
    builder.create(b"/a/b")
    builder.set_quota(b"/a", b"count=10,bytes=100")
    builder.set_quota(b"/a/b", b"count=10,bytes=100")
    builder.create(b"/a/b/c", b"xyz")
    assert builder.usage(b"/a") == b"count=2,bytes=0"
    assert builder.usage(b"/a/b") == b"count=2,bytes=3"


def test_without_its_limits_znode_a_quota_is_not_active() -> None:
    builder = TreeBuilder()
    builder.create(b"/app")
    builder.set_quota(b"/app", b"count=10,bytes=100")
    builder.delete(b"/zookeeper/quota/app/zookeeper_limits")
    builder.create(b"/app/a", b"x")
    assert builder.usage(b"/app") == b"count=1,bytes=0"
    assert not builder.tree.quotas


@pytest.mark.parametrize("others", [0, 100], ids=["by a scan", "by a walk"])
def test_a_new_quota_counts_its_subtree_and_nothing_else(others: int) -> None:
    builder = TreeBuilder()
    for path, data in {b"/a": b"12", b"/a/b": None, b"/a/b/c": b"345", b"/ab": b"x", b"/ab/a": b"x"}.items():
        builder.create(path, data)
    for number in range(others):
        builder.create(b"/other%d" % number, b"x")
    builder.set_quota(b"/a", b"count=10,bytes=100")
    assert builder.usage(b"/a") == b"count=3,bytes=5"


_NAMES = st.sampled_from([b"/q/a", b"/q/b", b"/q/a/c", b"/x"])


@given(steps=st.lists(st.tuples(_NAMES, st.sampled_from(["create", "set", "delete"]), st.binary(max_size=5))))
def test_usage_is_what_a_count_of_the_subtree_gives_and_survives_a_load(
    steps: list[tuple[bytes, str, bytes]],
) -> None:
    builder = TreeBuilder()
    tree = builder.tree
    builder.create(b"/q")
    builder.set_quota(b"/q", b"count=1,bytes=1")
    for path, verb, data in steps:
        exists = path in tree.records
        if verb == "create" and not exists and path.rsplit(b"/", 1)[0] in (b"", *tree.records):
            builder.create(path, data)
        elif verb == "set" and exists:
            builder.set(path, data)
        elif verb == "delete" and exists and path not in tree.children:
            builder.delete(path)
    below = [path for path in tree.records if path == b"/q" or path.startswith(b"/q/")]
    size = sum(len(data_of(tree.records[path]) or b"") for path in below)
    assert builder.usage(b"/q") == b"count=%d,bytes=%d" % (len(below), size)
    loaded = Tree.load(tree.records.items(), tree.sessions, tree.zxid, tree.digest)
    assert loaded.quotas == tree.quotas
    assert loaded.data_bytes == tree.data_bytes
