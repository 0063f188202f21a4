"""Property tests of the access rules for history, over any past record, current record and requester."""

from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as some

from zkstore.errors import NoAuthError, NoNodeError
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
ACCESSES = some.builds(
    lambda users, skips: HistoryAccess((HERE, *users), skips),
    some.lists(some.sampled_from(USERS), unique=True),
    some.booleans(),
)
SUPER_USER = HistoryAccess((HERE, SUPER))


def znode(czxid: int, acl: tuple[Acl, ...], data: bytes = b"") -> bytes:
    return records.make(data, Stat(czxid, czxid, 0, 0, 0, 0, 0, 0, len(data), 0, czxid), acl)


ZNODES = some.builds(znode, ZXIDS, ACLS)


def may_read(access: HistoryAccess, record: bytes) -> bool:
    """Check READ as the server does for an existing znode."""
    return access.skips_acls or acls.allows(records.acl_of(record), acls.READ, access.identities)


@given(ACCESSES, ZXIDS, ZNODES | some.none(), ZNODES | some.none())
def test_a_visible_version_is_readable_in_the_past_and_now_and_is_the_same_znode(
    requester: HistoryAccess, zxid: int, then: bytes | None, today: bytes | None
) -> None:
    is_shown = requester.visibility(zxid, then, today) is Visibility.VISIBLE
    if then is None or today is None:
        assert not is_shown
    else:
        assert is_shown == (
            may_read(requester, then) and may_read(requester, today) and records.stat_of(today).czxid <= zxid
        )


@given(ACCESSES, ZXIDS, ZNODES, ZNODES | some.none())
def test_whether_a_hidden_znode_ever_existed_is_not_revealed(
    requester: HistoryAccess, zxid: int, then: bytes, today: bytes | None
) -> None:
    if today is None or records.stat_of(today).czxid > zxid:
        there, never = (requester.visibility(zxid, each, today) for each in (then, None))
        assert there is never is not Visibility.VISIBLE
        assert not requester.may_list_child(zxid, today)


@given(ACCESSES, ZXIDS, ZNODES | some.none(), ZNODES)
def test_a_caller_that_may_not_read_a_znode_today_is_always_refused_in_the_same_way(
    requester: HistoryAccess, zxid: int, then: bytes | None, today: bytes
) -> None:
    if not may_read(requester, today):
        assert requester.visibility(zxid, then, today) is Visibility.FORBIDDEN


@given(ZXIDS, ZNODES | some.none(), ZNODES | some.none())
def test_the_super_user_sees_everything_that_existed(zxid: int, then: bytes | None, today: bytes | None) -> None:
    assert (SUPER_USER.visibility(zxid, then, today) is Visibility.VISIBLE) == (then is not None)
    assert SUPER_USER.may_list_child(zxid, today)
    assert then is None or SUPER_USER.may_copy(zxid, then, today)
    assert SUPER_USER.may_see_event(zxid, b"/a", b"/", lambda _: today, lambda _: ())


@given(ACCESSES, ZXIDS, ZNODES, ZNODES | some.none())
def test_a_znode_that_may_be_copied_is_visible_and_so_is_its_acl(
    requester: HistoryAccess, zxid: int, then: bytes, today: bytes | None
) -> None:
    if requester.may_copy(zxid, then, today):
        assert requester.visibility(zxid, then, today) is Visibility.VISIBLE
        acl = records.acl_of(then)
        may_administer = requester.skips_acls or acls.allows(acl, acls.ADMIN, requester.identities)
        assert may_administer or acls.redact(acl) == acl


@given(ACCESSES, ZXIDS, ZNODES, ACLS, ACLS)
def test_restricting_a_znode_or_an_ancestor_hides_its_events(
    requester: HistoryAccess, zxid: int, today: bytes, before: tuple[Acl, ...], now: tuple[Acl, ...]
) -> None:
    closed = (Acl(acls.READ, "digest", "nobody:x"),)
    parent = records.with_stat(znode(0, now), records.stat_of(znode(0, now))._replace(aversion=1))

    def hears(parent_today: bytes, parent_then: tuple[Acl, ...], child: bytes = today) -> bool:
        tree = {b"/a": parent_today, b"/a/b": child}
        return requester.may_see_event(zxid, b"/a/b", b"/a", tree.get, {b"/a": parent_then}.get)

    closed_parent = records.make(b"", records.stat_of(parent), closed)
    assert requester.skips_acls or not (hears(parent, closed) or hears(closed_parent, before))
    assert requester.skips_acls or not hears(znode(0, OPEN_ACL), OPEN_ACL, znode(0, closed))
    assert hears(znode(0, OPEN_ACL), OPEN_ACL) == (has_existed_since(zxid, today) and may_read(requester, today))


def test_deleted_znodes_stay_hidden_when_acls_are_not_checked() -> None:
    anybody = HistoryAccess((HERE,), skips_acls=True)
    closed = znode(1, (Acl(acls.ALL, "digest", "alice:x"),))
    assert anybody.visibility(1, closed, closed) is Visibility.VISIBLE
    assert anybody.visibility(1, closed, None) is Visibility.ABSENT
    assert anybody.visibility(1, closed, znode(2, OPEN_ACL)) is Visibility.ABSENT
    assert not anybody.is_super


def test_a_resuming_mirror_has_each_ancestor_checked_once() -> None:
    deep, asked = b"/d" * 100, []
    paths = [deep + b"/%d" % number for number in range(50)]
    assert HistoryAccess(()).may_resume(paths, b"/d", asked.append)
    assert len(asked) == 150


STRANGER = HistoryAccess((HERE,))
CLOSED_ACL = (Acl(acls.ALL, "digest", "alice:hash"),)
OPEN, CLOSED, RECREATED = znode(1, OPEN_ACL), znode(1, CLOSED_ACL), znode(9, OPEN_ACL)
CHAIN = dict.fromkeys((b"/", b"/a", b"/a/b", b"/a/b/c"), OPEN)


def tree_of(znodes: dict[bytes, bytes], *, is_now: bool = False) -> Mock:
    return Mock(zxid=5, is_now=is_now, get=znodes.get)


@pytest.mark.parametrize("closed", CHAIN)
def test_only_the_acls_from_the_named_znode_downwards_count(closed: bytes) -> None:
    changed, leaf = CHAIN | {closed: CLOSED}, b"/a/b/c"
    assert STRANGER.may_resume([leaf], b"/a", changed.get) == (closed == b"/")
    assert STRANGER.may_see_event(5, leaf, b"/a", changed.get, lambda _: None) == (closed == b"/")
    for then, today in ((CHAIN, changed), (changed, CHAIN)):
        cache: dict[bytes, bool] = {}
        for _ in range(2):  # A znode's own ACL does not hide its name.
            assert STRANGER.may_discover(tree_of(then), leaf, today.get, cache, b"/a") == (closed in (b"/", leaf))


@pytest.mark.parametrize("is_now", [False, True])
def test_a_znode_that_is_newer_than_a_search_is_found_only_in_the_current_tree(is_now: bool) -> None:
    today = CHAIN | {b"/a/b/c": RECREATED}
    assert STRANGER.may_discover(tree_of(today, is_now=is_now), b"/a/b/c", today.get, {}, b"/") == is_now


def test_an_event_is_hidden_if_its_parent_is_deleted_during_the_check() -> None:
    assert not STRANGER.may_see_event(5, b"/a/b", b"/", {b"/a/b": OPEN}.get, lambda _: None)


@pytest.mark.parametrize("is_now", [False, True])
def test_reading_a_closed_or_a_missing_znode_raises_the_servers_error(is_now: bool) -> None:
    znodes = {b"/open": OPEN, b"/closed": CLOSED}
    tree = tree_of(znodes, is_now=is_now)
    assert STRANGER.read_record(tree, b"/open", znodes.get) == OPEN
    for path, error in ((b"/closed", NoAuthError), (b"/missing", NoNodeError)):
        with pytest.raises(error):
            STRANGER.read_record(tree, path, znodes.get)


def test_a_deleted_znode_looks_as_if_it_had_never_existed() -> None:
    STRANGER.check_readable(b"/a", None)
    with pytest.raises(NoNodeError):
        STRANGER.visible_record(b"/a", 5, OPEN, None)


def test_a_change_is_visible_if_both_its_sides_are_and_the_znode_is_still_open() -> None:
    for today in (OPEN, CLOSED, RECREATED, None):
        for sides in ((OPEN, OPEN), (None, OPEN), (OPEN, None), (CLOSED, OPEN), (OPEN, CLOSED)):
            assert STRANGER.may_see_change(*sides, today) == (today == OPEN and CLOSED not in sides)
            assert SUPER_USER.may_see_change(*sides, today)


def test_a_digest_needs_the_admin_permission_then_and_now() -> None:
    readable, administered = (znode(1, (*CLOSED_ACL, *acl)) for acl in (acls.READ_ACL, OPEN_ACL))
    for then in (readable, administered):
        for today in (readable, administered, None):
            is_shown = then == today == administered
            assert (CLOSED_ACL[0] in STRANGER.visible_acl(then, today)) == is_shown
            assert STRANGER.may_copy(5, then, today) == is_shown
            assert CLOSED_ACL[0] in SUPER_USER.visible_acl(then, today)
    assert STRANGER.may_copy(5, znode(1, acls.READ_ACL), readable)
