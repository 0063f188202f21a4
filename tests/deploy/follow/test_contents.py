"""Which files a follower makes of a subtree."""

from collections import Counter
from typing import Any

import pytest

from zkstore.client import ClientError, Znode
from zkstore.deploy.follow.contents import Contents, Offered, UnreadableError, contents_of
from zkstore.deploy.formats import listing
from zkstore.model.stat import ZERO_STAT
from zkstore.model.text_paths import parent_of


def subtree(values: dict[str, bytes | None]) -> dict[str, Znode]:
    children = Counter(parent_of(path) for path in values if path != "/")
    return {path: Znode(data, ZERO_STAT._replace(num_children=children[path])) for path, data in values.items()}


@pytest.mark.parametrize("top", ["", "/top"])
def test_a_znode_with_children_or_a_listing_is_a_folder_and_any_other_a_file(top: str) -> None:
    values = {"/a": b"not written", "/a/.é": b"1", "/empty": listing.encode([]), "/null": None}
    znodes = subtree({top or "/": b"", **{top + path: data for path, data in values.items()}})
    assert contents_of(znodes, top or "/", is_file=False).files == {
        b"a": None,
        "a/.é".encode(): b"1",
        b"empty": None,
        b"null": b"",
    }


def test_a_single_file_has_the_name_and_the_value_of_its_znode() -> None:
    znodes = subtree({"/a/.env": b"A=1", "/a/.env/x": b""})
    assert contents_of(znodes, "/a/.env", is_file=True).files == {b".env": b"A=1"}
    with pytest.raises(ClientError, match="leave out --file"):
        contents_of(subtree({"/a": listing.encode([])}), "/a", is_file=True)


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({}, "/t is missing"),
        ({"/t": b"1"}, "/t has no children; for its value, add --file"),
        ({"/t": listing.encode(["a"])}, "/t has no files"),
        ({"/t": b"", "/t/d": listing.encode(["a"])}, "/t has no files"),
        ({"/t": b"zkstore folder 99\n", "/t/a": b""}, "needs a newer zkstore"),
        ({"/t": b"", "/t/" + "é" * 128: b""}, "at most 255 bytes"),
        ({"/t": b"", "/t" + "/a" * 600: b""}, "at most 1024 bytes"),
        *(({"/t": b"", f"/t/{name}": b""}, "no file can have the name") for name in ("..", ".", "a/../..", "/a", "\0")),
    ],
)
def test_a_subtree_without_files_or_an_impossible_name_is_refused(
    values: dict[str, bytes | None], problem: str
) -> None:
    with pytest.raises(ClientError, match=problem):
        contents_of(subtree(values), "/t", is_file=False)


def test_a_missing_name_is_left_out_and_an_added_one_is_a_file() -> None:
    znodes = subtree({"/t": listing.encode("ad"), "/t/added": b"1", "/t/d": listing.encode("b")})
    expected = Contents({b"added": b"1", b"d": None}, frozenset({"/t/a", "/t/d/b"}))
    assert contents_of(znodes, "/t", is_file=False) == expected


def test_nothing_below_a_pushed_file_counts() -> None:
    below = {"/t/a/lock": listing.encode("x"), "/t/a/lock/y": b"zkstore folder 99\n", "/t/a/" + "n" * 256: b""}
    znodes = subtree({"/t": listing.encode("a"), "/t/a": b"1", "/t/a.b": b"2", "/t/a/hidden": b"", **below})
    del znodes["/t/a/hidden"]
    assert contents_of(znodes, "/t", is_file=False) == Contents(
        {b"a": b"1", b"a.b": b"2"}, lockable=frozenset({"/t/a"})
    )


def test_a_pushed_folder_that_has_lost_its_listing_stays_a_folder() -> None:
    znodes = subtree({"/t": listing.encode("d"), "/t/d": None, "/t/d/e": b"", "/t/d/e/hotfix": b"1"})
    assert contents_of(znodes, "/t", is_file=False) == Contents({b"d": None, b"d/e": None, b"d/e/hotfix": b"1"})


@pytest.mark.parametrize(("value", "child"), [(b"written by mistake", b"1"), (b"", b"")])
def test_a_marked_folder_keeps_its_files_whatever_its_value(value: bytes, child: bytes) -> None:
    top = listing.encode_version_2({"d": listing.FOLDER}, listing.Header(0, 1))
    znodes = subtree({"/t": top, "/t/d": value, "/t/d/a": child})
    assert contents_of(znodes, "/t", is_file=False) == Contents({b"d": None, b"d/a": child})
    childless = subtree({"/t": top, "/t/d": value})
    contents = contents_of(childless, "/t", is_file=False)
    assert contents.files == {b"d": value}
    assert not contents.differ_only_in_locks(childless, znodes | {"/t": childless["/t"]})


def test_an_empty_pushed_file_stays_a_file_under_a_lock() -> None:
    znodes = subtree({"/t": listing.encode("a"), "/t/a": b"", "/t/a/locks": b"", "/t/a/locks/1": b"web1"})
    data, stat = znodes["/t/a/locks/1"]
    znodes["/t/a/locks/1"] = Znode(data, stat._replace(ephemeral_owner=7))
    assert contents_of(znodes, "/t", is_file=False) == Contents({b"a": b""})


@pytest.mark.parametrize("hidden", ["/t/a", "/t/added", "/t/d/b"])
def test_an_unreadable_file_is_not_taken_for_a_deleted_one(hidden: str) -> None:
    znodes = subtree({"/t": listing.encode("a"), "/t/a": b"", "/t/added": b"", "/t/d": b"", "/t/d/b": b""})
    del znodes[hidden]
    with pytest.raises(UnreadableError) as raised:
        contents_of(znodes, "/t", is_file=False)
    assert raised.value.folders == {parent_of(hidden)}


@pytest.mark.parametrize(
    ("values", "offered", "files"),
    [
        ({}, Offered({"/t": None, "/t/a": b"1"}), {b"a": b"1"}),
        ({"/t": listing.encode([])}, Offered({"/t/a": b""}), {b"a": b""}),
        ({"/t": b"", "/t/a": b""}, Offered({"/t/a/b": b"2"}), {b"a": None, b"a/b": b"2"}),
        ({"/t": b"", "/t/a": b"", "/t/a/lock": b""}, Offered({"/t/a": b"2"}), {b"a": b"2"}),
        ({"/t": b"", "/t/a": b"1", "/t/b": b"", "/t/b/c": b""}, Offered({}, frozenset({"/t/b"})), {b"a": b"1"}),
        ({"/t": b"", "/t/" + "n" * 256: b""}, Offered({"/t/a": b"1"}, frozenset({"/t/" + "n" * 256})), {b"a": b"1"}),
    ],
)
def test_an_offer_gives_the_files_of_its_push_even_if_the_present_state_is_refused(
    values: dict[str, bytes | None], offered: Offered, files: dict[bytes, bytes | None]
) -> None:
    assert contents_of(subtree(values), "/t", is_file=False, offered=offered).files == files


def test_an_offer_below_a_lock_leaves_the_locked_file_as_it_is() -> None:
    znodes = subtree({"/t": listing.encode(["a"]), "/t/a": b"1", "/t/a/lock": b""})
    assert contents_of(znodes, "/t", is_file=False, offered=Offered({"/t/a/lock/b": b"2"})).files == {b"a": b"1"}


@pytest.mark.parametrize(
    ("offered", "is_file", "problem"),
    [
        (Offered({}, frozenset({"/t"})), True, "would delete /t"),
        (Offered({"/t/a": b"2"}), True, "leave out --file"),
        (Offered({"/t": b"2"}), False, "add --file"),
    ],
)
def test_an_offer_that_leaves_nothing_to_follow_is_refused(offered: Offered, is_file: bool, problem: str) -> None:
    with pytest.raises(ClientError, match=problem):
        contents_of(subtree({"/t": b"1"}), "/t", is_file=is_file, offered=offered)


@pytest.mark.parametrize(
    ("changes", "is_lock"),
    [
        ({"/t/a/locks/1": b"web1"}, True),
        ({"/t/a/locks": ...}, True),
        ({}, True),
        ({"/t/a": b"2"}, False),
        ({"/t/a": ..., "/t/a/locks": ...}, False),
        ({"/t/a/locks/1": b"web1", "/t/ab": b"1"}, False),
        ({"/t/empty/value": b"1"}, False),
        ({"/t/unlisted/lock": b""}, False),
    ],
)
def test_only_what_is_below_a_pushed_file_with_a_value_counts_as_a_lock(changes: dict[str, Any], is_lock: bool) -> None:
    values = {
        "/t": listing.encode(["a", "empty"]),
        "/t/a": b"1",
        "/t/a/locks": b"",
        "/t/empty": b"",
        "/t/unlisted": b"1",
    }
    own = subtree(values)
    later = subtree({path: data for path, data in (values | changes).items() if data is not ...})
    later |= {path: znode for path, znode in own.items() if later.get(path) == znode}  # A mirror keeps such objects.
    contents = contents_of(own, "/t", is_file=False)
    assert contents.differ_only_in_locks(own, later) == is_lock
    assert (contents_of(later, "/t", is_file=False) == contents) == is_lock
