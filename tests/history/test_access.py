"""The rule of the past, by its laws: over any znode of then, any of today, and anybody who asks."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as some

from zkstore.history.access import HistoryAccess, Visibility, has_existed_since
from zkstore.model import acl as acls
from zkstore.model import record as records
from zkstore.model.acl import OPEN_ACL, SUPER, Acl, Identity
from zkstore.model.stat import Stat

HERE = Identity("ip", "10.0.0.1")
USERS = [Identity("digest", f"{name}:x") for name in ("alice", "bob")]
ZXIDS = some.integers(0, 9)
PERMS = some.sampled_from((0, acls.READ, acls.ADMIN, acls.READ | acls.ADMIN, acls.ALL))
ENTRIES = some.builds(
    lambda perms, who: Acl(perms, *who),
    PERMS,
    some.sampled_from((("world", "anyone"), ("ip", "10.0.0.1"), *USERS)),
)
ACLS = some.just(OPEN_ACL) | some.lists(ENTRIES, min_size=1, max_size=3).map(tuple)
ASKERS = some.builds(
    lambda users, skips: HistoryAccess((HERE, *users), skips),
    some.lists(some.sampled_from(USERS), unique=True),
    some.booleans(),
)
SUPER_USER = HistoryAccess((HERE, SUPER))


def znode(czxid: int, acl: tuple[Acl, ...], data: bytes = b"") -> bytes:
    return records.make(data, Stat(czxid, czxid, 0, 0, 0, 0, 0, 0, len(data), 0, czxid), acl)


ZNODES = some.builds(znode, ZXIDS, ACLS)


def may_read(access: HistoryAccess, record: bytes) -> bool:
    """As a server decides it of a znode that is there."""
    return access.skips_acls or acls.allows(records.acl_of(record), acls.READ, access.identities)


@given(ASKERS, ZXIDS, ZNODES | some.none(), ZNODES | some.none())
def test_what_is_shown_may_be_read_then_and_today_and_is_the_same_znode(
    asker: HistoryAccess, zxid: int, then: bytes | None, today: bytes | None
) -> None:
    is_shown = asker.visibility(zxid, then, today) is Visibility.VISIBLE
    if then is None or today is None:
        assert not is_shown
    else:
        assert is_shown == (may_read(asker, then) and may_read(asker, today) and records.stat_of(today).czxid <= zxid)


@given(ASKERS, ZXIDS, ZNODES, ZNODES | some.none())
def test_whether_a_hidden_znode_was_ever_there_cannot_be_told(
    asker: HistoryAccess, zxid: int, then: bytes, today: bytes | None
) -> None:
    if today is None or records.stat_of(today).czxid > zxid:
        there, never = (asker.visibility(zxid, each, today) for each in (then, None))
        assert there is never is not Visibility.VISIBLE
        assert not asker.may_list_child(zxid, today)


@given(ASKERS, ZXIDS, ZNODES | some.none(), ZNODES)
def test_a_caller_that_may_not_read_a_znode_today_is_always_refused_in_the_same_way(
    asker: HistoryAccess, zxid: int, then: bytes | None, today: bytes
) -> None:
    if not may_read(asker, today):
        assert asker.visibility(zxid, then, today) is Visibility.FORBIDDEN


@given(ZXIDS, ZNODES | some.none(), ZNODES | some.none())
def test_the_user_super_sees_all_that_was_there(zxid: int, then: bytes | None, today: bytes | None) -> None:
    assert (SUPER_USER.visibility(zxid, then, today) is Visibility.VISIBLE) == (then is not None)
    assert SUPER_USER.may_list_child(zxid, today)
    assert then is None or SUPER_USER.may_copy(zxid, then, today)
    assert SUPER_USER.may_see_event(zxid, b"/a", b"/", lambda _: today, lambda _: ())


@given(ASKERS, ZXIDS, ZNODES, ZNODES | some.none())
def test_what_may_be_copied_is_shown_and_its_acl_would_be_too(
    asker: HistoryAccess, zxid: int, then: bytes, today: bytes | None
) -> None:
    if asker.may_copy(zxid, then, today):
        assert asker.visibility(zxid, then, today) is Visibility.VISIBLE
        acl = records.acl_of(then)
        may_administer = asker.skips_acls or acls.allows(acl, acls.ADMIN, asker.identities)
        assert may_administer or acls.redact(acl) == acl


@given(ASKERS, ZXIDS, ZNODES, ACLS, ACLS)
def test_closing_anything_on_the_way_to_a_znode_ends_what_is_heard_of_it(
    asker: HistoryAccess, zxid: int, today: bytes, before: tuple[Acl, ...], now: tuple[Acl, ...]
) -> None:
    closed = (Acl(acls.READ, "digest", "nobody:x"),)
    parent = records.with_stat(znode(0, now), records.stat_of(znode(0, now))._replace(aversion=1))

    def hears(parent_today: bytes, parent_then: tuple[Acl, ...], child: bytes = today) -> bool:
        tree = {b"/a": parent_today, b"/a/b": child}
        return asker.may_see_event(zxid, b"/a/b", b"/a", tree.get, {b"/a": parent_then}.get)

    closed_parent = records.make(b"", records.stat_of(parent), closed)
    assert asker.skips_acls or not (hears(parent, closed) or hears(closed_parent, before))
    assert asker.skips_acls or not hears(znode(0, OPEN_ACL), OPEN_ACL, znode(0, closed))
    assert hears(znode(0, OPEN_ACL), OPEN_ACL) == (has_existed_since(zxid, today) and may_read(asker, today))


def test_where_no_acls_are_checked_what_is_gone_stays_gone() -> None:
    anybody = HistoryAccess((HERE,), skips_acls=True)
    closed = znode(1, (Acl(acls.ALL, "digest", "alice:x"),))
    assert anybody.visibility(1, closed, closed) is Visibility.VISIBLE
    assert anybody.visibility(1, closed, None) is Visibility.ABSENT
    assert anybody.visibility(1, closed, znode(2, OPEN_ACL)) is Visibility.ABSENT
    assert not anybody.is_super
