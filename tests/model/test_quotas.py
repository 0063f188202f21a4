"""Quotas: the usage in the stats znode, and which quota a change counts towards."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.model.tree_builder import TreeBuilder
from zkstore.model import apply, quotas, subtree_totals
from zkstore.model.acl import Acl
from zkstore.model.deferred_writes import LONG_BYTES
from zkstore.model.quotas import Quota
from zkstore.model.record import data_of
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, DELETE, MULTI, SET_DATA, CreateTxn, DeleteTxn, MultiTxn, SetDataTxn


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


_LONG_ACL = (Acl(31, "digest", "u" * LONG_BYTES + ":x"),)
_TOPS = (b"/q", b"/q/a", b"/q/a/c", b"/zookeeper")
_QUOTAS = [quotas.QUOTA_ROOT + top + name for top in _TOPS for name in (quotas.LIMITS_NAME, *[quotas.STATS_NAME] * 2)]


def with_places_for_quotas(others: int) -> TreeBuilder:
    builder = TreeBuilder()
    for path in (b"/q", b"/q/a", *(quotas.QUOTA_ROOT + top for top in _TOPS), *(b"/%d" % n for n in range(others))):
        builder.create(path, b"x")
    return builder


@given(
    steps=st.lists(st.tuples(_NAMES | st.sampled_from(_QUOTAS), st.booleans(), st.binary(max_size=5)), min_size=5),
    others=st.sampled_from([0, 200]),
)
def test_quotas_in_one_multi_count_what_they_would_count_one_by_one(steps, others: int) -> None:
    one_by_one, at_once = (with_places_for_quotas(others).tree for _ in range(2))
    zxid, changes = at_once.zxid + 1, []
    for path, stays, data in steps:
        if (path.rpartition(b"/")[0] or b"/") not in one_by_one.records:
            continue
        if path not in one_by_one.records:
            changes.append(CreateTxn(CREATE, 1, 1, 1000, path, data, _LONG_ACL if stays else None, 0))
        elif stays or path in one_by_one.children:
            changes.append(SetDataTxn(SET_DATA, 1, 1, 1000, path, data, 1))
        else:
            changes.append(DeleteTxn(DELETE, 1, 1, 1000, path))
        apply.change(one_by_one, zxid, changes[-1])
    apply.apply_segment(at_once, zxid, [MultiTxn(MULTI, 1, 1, 1000, tuple(changes))])
    assert (at_once.records, at_once.data_bytes, at_once.totals) == (one_by_one.records, one_by_one.data_bytes, None)


@pytest.mark.python_alone
def test_a_multi_looks_at_each_znode_once_however_many_of_its_quotas_cover_it(monkeypatch: pytest.MonkeyPatch) -> None:
    builder, looked_at = with_places_for_quotas(400), []
    for path in (b"/q/a/c", b"/q/a/c/1", b"/q/a/c/2"):
        builder.create(path, b"x")
    monkeypatch.setattr(subtree_totals, "int32_at", lambda record, _: looked_at.append(record) or 1)
    stats = [quotas.QUOTA_ROOT + top + quotas.STATS_NAME for top in _TOPS[:3]]
    creates = [CreateTxn(CREATE, 1, 1, 1000, path, b"", None, 0) for path in stats]
    changes = (*creates, *(DeleteTxn(DELETE, 1, 1, 1000, path) for path in stats), *creates)
    apply.apply_segment(builder.tree, builder.tree.zxid + 1, [MultiTxn(MULTI, 1, 1, 1000, changes)])
    assert [builder.usage(top) for top in _TOPS[:3]] == [b"count=%d,bytes=%d" % (n, n) for n in (5, 4, 3)]
    assert len(looked_at) == 5


def test_a_long_text_in_a_stats_znode_is_not_parsed_for_each_write() -> None:
    builder = TreeBuilder()
    builder.set_quota(b"/q", b"count=9")
    builder.set(quotas.QUOTA_ROOT + b"/q" + quotas.STATS_NAME, b"count=1," * 100 + b"count=2")
    assert quotas.usage(builder.tree, b"/q") == Quota(znodes=1)
