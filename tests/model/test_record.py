"""Znode records round-trip, and those of ordinary znodes carry no extras."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.model import record as records
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import ZERO_STAT, Stat
from zkstore.protocol.jute import Reader
from zkstore.protocol.responses import DataResponse

longs = st.integers(-(1 << 63), (1 << 63) - 1)
ints = st.integers(-(1 << 31), (1 << 31) - 1)
stats = st.builds(Stat, longs, longs, longs, longs, ints, ints, ints, longs, ints, ints, longs)
entries = st.builds(Acl, ints, st.sampled_from(["world", "digest", "ip"]), st.text(max_size=20))
acls = st.one_of(st.just(OPEN_ACL), st.lists(entries, max_size=3).map(tuple))
contents = st.one_of(st.none(), st.binary(max_size=300))


@given(data=contents, stat=stats, acl=acls, owner=longs, has_overflowed=st.booleans())
def test_a_record_round_trips(
    data: bytes | None, stat: Stat, acl: tuple[Acl, ...], owner: int, has_overflowed: bool
) -> None:
    record = records.make(data, stat, acl, owner, has_overflowed=has_overflowed)
    assert records.counter_has_overflowed(record) == has_overflowed
    extras = records.extras_of(record)
    assert records.data_of(record) == data
    assert records.stat_of(record) == stat
    assert records.stat_bytes_of(record) == record[records.image_end(record) - 68 : records.image_end(record)]
    if extras is None:
        assert (acl, owner, has_overflowed) == (OPEN_ACL, stat.ephemeral_owner, False)
    else:
        assert extras == (owner, acl, has_overflowed)
        assert (extras.acl is OPEN_ACL) == (acl == OPEN_ACL), "most who ask look whether it is this one"
        assert all(isinstance(entry, Acl) for entry in extras.acl)


@given(data=contents, stat=stats, acl=acls)
def test_the_image_is_the_body_of_a_get_data_reply(data: bytes | None, stat: Stat, acl: tuple[Acl, ...]) -> None:
    record = records.make(data, stat, acl)
    image = record[: records.image_end(record)]
    assert image == DataResponse(data, stat).encode()
    assert DataResponse.decode(Reader(image)) == (data, stat)


def test_an_ordinary_znode_has_no_extras() -> None:
    persistent = ZERO_STAT
    assert len(records.make(b"data", persistent)) == 4 + 4 + 68
    assert len(records.make(None, persistent._replace(ephemeral_owner=7), OPEN_ACL, 7)) == 4 + 68
    assert records.extras_of(records.make(b"", persistent, OPEN_ACL, records.CONTAINER_OWNER)) is not None


@given(ttl_ms=st.integers(1, records.TTL_MS_MAX))
def test_a_ttl_comes_back_from_its_owner(ttl_ms: int) -> None:
    owner = records.ttl_owner(ttl_ms)
    assert -(1 << 63) <= owner < 0
    assert records.ttl_ms_of(owner) == ttl_ms


@pytest.mark.parametrize("owner", [0, 1, -1, records.CONTAINER_OWNER, 0x0100000000000000, (1 << 63) - 1])
def test_other_owners_are_no_ttl(owner: int) -> None:
    assert records.ttl_ms_of(owner) is None


def test_a_ttl_is_stored_as_zookeeper_stores_it() -> None:
    assert records.ttl_owner(0x1234) & 0xFFFFFFFFFFFFFFFF == 0xFF00000000001234


@given(data=contents, stat=stats, acl=acls)
def test_the_digest_depends_on_path_and_record(data: bytes | None, stat: Stat, acl: tuple[Acl, ...]) -> None:
    record = records.make(data, stat, acl)
    changed = bytes([record[0] ^ 1]) + record[1:]
    digest = records.digest_of(b"/a", record)
    assert digest == records.digest_of(b"/a", record)
    assert digest != records.digest_of(b"/b", record)
    assert digest != records.digest_of(b"/a", changed)


def test_long_acls_do_not_stay_in_memory_when_their_znodes_are_gone() -> None:
    for count, is_shared in ((1, True), (100, False)):
        acl = tuple(Acl(perms, "digest", "user:aGFzaA==") for perms in range(count))
        record = records.make(b"", ZERO_STAT, acl)
        assert records.extras_of(record) == (0, acl, False)
        assert (records.extras_of(record) is records.extras_of(record)) == is_shared


def test_a_counter_that_has_overflowed_counts_on_and_survives_a_new_acl() -> None:
    plain = records.make(b"x", Stat(1, 1, 0, 0, 0, 6, 0, 0, 1, 0, 1))
    overflowed = records.with_extras(plain, records.Extras(0, OPEN_ACL, has_overflowed=True))
    assert (records.children_ever(plain), records.children_ever(overflowed)) == (3, (1 << 31) + 3)
    extras = records.Extras(0, (Acl(1, "world", "anyone"),), has_overflowed=True)
    closed = records.with_extras(overflowed, extras)
    assert closed.startswith(plain) and records.extras_of(closed) == extras
