"""Which files a follower makes of a subtree."""

from collections import Counter

import pytest

from zkstore.client import ClientError, Znode
from zkstore.client.chroot import parent_of
from zkstore.control.folders.contents import files_of
from zkstore.model import listing
from zkstore.model.stat import Stat


def subtree(values: dict[str, bytes | None]) -> dict[str, Znode]:
    children = Counter(parent_of(path) for path in values if path != "/")
    empty = Stat(*[0] * len(Stat._fields))
    return {path: Znode(data, empty._replace(num_children=children[path])) for path, data in values.items()}


@pytest.mark.parametrize("top", ["", "/top"])
def test_a_znode_with_children_or_a_listing_is_a_folder_and_any_other_a_file(top: str) -> None:
    values = {"/a": b"not written", "/a/.é": b"1", "/empty": listing.encode([]), "/null": None}
    znodes = subtree({top or "/": b"", **{top + path: data for path, data in values.items()}})
    assert files_of(znodes, top or "/", is_file=False) == {
        b"a": None,
        "a/.é".encode(): b"1",
        b"empty": None,
        b"null": b"",
    }


def test_a_single_file_has_the_name_and_the_value_of_its_znode() -> None:
    assert files_of(subtree({"/a/.env": b"A=1", "/a/.env/x": b""}), "/a/.env", is_file=True) == {b".env": b"A=1"}
    with pytest.raises(ClientError, match="leave out --file"):
        files_of(subtree({"/a": listing.encode([])}), "/a", is_file=True)


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({}, "/t is missing"),
        ({"/t": b"1"}, "/t has no children; for its value, add --file"),
        ({"/t": listing.encode(["a", "b"]), "/t/a": b""}, "/t/b was pushed, but is missing"),
        ({"/t": b"", "/t/d": listing.encode(["a"])}, "/t/d/a was pushed, but is missing"),
        ({"/t": b"zkstore folder 2\n", "/t/a": b""}, "needs a newer zkstore"),
        ({"/t": b"", "/t/" + "é" * 128: b""}, "at most 255 bytes"),
        ({"/t": b"", "/t" + "/a" * 600: b""}, "at most 1024 bytes"),
        *(({"/t": b"", f"/t/{name}": b""}, "no file can have the name") for name in ("..", ".", "a/../..", "/a", "\0")),
    ],
)
def test_an_incomplete_subtree_or_an_impossible_name_is_refused(values: dict[str, bytes | None], problem: str) -> None:
    with pytest.raises(ClientError, match=problem):
        files_of(subtree(values), "/t", is_file=False)
