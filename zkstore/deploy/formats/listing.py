"""A folder's listing: the value of a pushed folder's znode, and push's memory of what it has written there.

The manual's formats.md defines it. Listing 1 has only names. Listing 2 also has a header, and a mark for some names.
Listing 2.1 adds the number of hosts. A minor version stands in the header, so that older followers can still read it.
"""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple
lazy import hashlib

from zkstore.errors import ClientError
from zkstore.model.stat import Stat

_FIRST_LINE_1: Final = b"zkstore folder\n"
_FIRST_LINE_2: Final = b"zkstore pushed\n"
# Later versions add their number, so that this one can tell their listings from files.
_FIRST_LINE_OF_ANY_VERSION: Final = re.compile(rb"zkstore (?:folder|pushed)(?: ([0-9]+))?\n")
_MINOR: Final = 1
_DIGEST_PREFIX: Final = "sha256:"
_DIGEST_DIGITS: Final = 32

NO_VERSION: Final = -1
"""A header's version that matches no folder. Only a trial writes it."""

NO_MARK: Final = ""
FOREIGN: Final = "other"
"""The mark of a file that stays listed, although somebody else may have written it."""
FOLDER: Final = "folder"
"""The mark of a subfolder. Its own listing tells that too, but only until somebody writes another value there."""


class ListingVersionError(ClientError):
    """A listing has a format that this release does not know."""

    def __init__(self, path: str, version: str) -> None:
        super().__init__(f"the listing in {path} has format version {version}, which needs a newer zkstore; upgrade")


class Header(NamedTuple):
    """The second line of listing 2.

    Attributes:
        czxid, version: those of the folder after the write. A czxid of 0 means that one txn creates and sets it.
        zxid: the last txn in which push can have written a file there, or None for the folder's mzxid.
        label, time_ms, group: the push's name, its time, and the group of its followers.
        wait: how many hosts that group must have. Only the path for which a user has named it has this.
        minor: the minor version of the format.
    """

    czxid: int
    version: int
    zxid: int | None = None
    label: str | None = None
    time_ms: int | None = None
    group: str | None = None
    wait: int | None = None
    minor: int | None = None

    @staticmethod
    def after_write(old: Stat | None) -> Header:
        """Return the header for a set of the folder with this stat, or for a folder that the same txn creates."""
        return Header(old.czxid, old.version + 1) if old else Header(0, 1)

    def matches(self, folder: Stat) -> bool:
        """Return whether it was written for this stat. An undo or a restore copies a value, but gives it a new stat."""
        return folder.version == self.version and folder.czxid == (self.czxid or folder.mzxid)


_HEADER_TYPES: Final = frozendict(
    czxid=int, version=int, zxid=int, label=str, time_ms=int, group=str, wait=int, minor=int
)


class Listing(NamedTuple):
    """The mark of each name. `header` is None in listing 1, and if it is damaged."""

    marks: Mapping[str, str]
    header: Header | None
    is_version_1: bool = False

    def pushed_zxid(self, folder: Stat) -> int | None:
        """Return the highest mzxid of an unmarked file that is push's, or None if no push wrote this value here."""
        if self.is_version_1:  # It cannot tell, so an undo or a restore takes the others' files out of it.
            return folder.mzxid
        if self.header is None or not self.header.matches(folder):
            return None
        return folder.mzxid if self.header.zxid is None else min(self.header.zxid, folder.mzxid)

    def is_pushed(self, name: str, data: bytes | None, file: Stat, folder: Stat) -> bool:
        """Return whether a file in this listing's folder has the value that a push gave it."""
        mark = self.marks.get(name, FOREIGN)
        if mark != NO_MARK:
            return is_digest(mark) and mark == digest_mark(data)
        zxid = self.pushed_zxid(folder)
        return zxid is not None and file.mzxid <= zxid


def digest_mark(data: bytes | None) -> str:
    """Return the mark of a file that push shares with other writers, given the value that it had in the folder."""
    return _DIGEST_PREFIX + hashlib.sha256(data or b"").hexdigest()[:_DIGEST_DIGITS]


def is_digest(mark: str) -> bool:
    return mark.startswith(_DIGEST_PREFIX)


def encode_version_2(marks: Mapping[str, str], header: Header) -> bytes:
    """Return the listing of a folder with these names. No znode's name has a line feed or a tab."""
    # No push rewrites an empty folder's listing, so a label or a group in it would go stale. And a server of 0.13.0
    # knows a trial's rewrite of it only by these bytes.
    if not marks and header.wait is None:
        return encode(())
    header = header._replace(minor=None if header.wait is None else _MINOR)
    fields = {key: value for key, value in header._asdict().items() if value is not None}
    lines = (f"{name}\t{mark}\n" if mark else f"{name}\n" for name, mark in sorted(marks.items()))
    return _FIRST_LINE_2 + f"{json.dumps(fields, separators=(',', ':'))}\n{''.join(lines)}".encode()


def encode(names: Iterable[str]) -> bytes:
    return _FIRST_LINE_1 + "".join(f"{name}\n" for name in sorted(names)).encode()


def is_listing(data: bytes | None) -> bool:
    """Return whether a value is a listing of any version."""
    return _FIRST_LINE_OF_ANY_VERSION.match(data or b"") is not None


def is_listed_file(mark: str | None, data: bytes | None) -> bool:
    """Return whether a znode is a file whatever is below it, such as a program's lock. No mark means not listed."""
    return mark not in (None, FOLDER) and not is_listing(data)


def is_version_1(data: bytes | None) -> bool:
    return (data or b"").startswith(_FIRST_LINE_1)


def parse(path: str, data: bytes | None) -> Listing | None:
    """Return the listing in the value of `path`, or None if it is none. Raises ListingVersionError."""
    first_line = _FIRST_LINE_OF_ANY_VERSION.match(data or b"")
    if first_line is None:
        return None
    if first_line[1] is not None:
        raise ListingVersionError(path, first_line[1].decode())
    lines = first_line.string[first_line.end() :].decode(errors="replace").split("\n")
    if is_version_1(data):
        return Listing(dict.fromkeys(filter(None, lines), NO_MARK), None, is_version_1=True)
    entries = (line.partition("\t") for line in lines[1:])
    return Listing({name: mark for name, _, mark in entries if name}, _header_of(lines[0]))


def parse_known(data: bytes | None) -> Listing | None:
    """Like `parse`, for a reader to which a listing of a later format is an ordinary value."""
    try:
        return parse("", data)
    except ListingVersionError:
        return None


def header_in(data: bytes | None) -> Header | None:
    """Return the header of a listing 2, without reading its names. Return None for any other value."""
    if data is None or not data.startswith(_FIRST_LINE_2):
        return None
    line, _, _ = data.removeprefix(_FIRST_LINE_2).partition(b"\n")
    return _header_of(line.decode(errors="replace"))


def parse_to_rewrite(path: str, data: bytes | None) -> Listing | None:
    """Like `parse`, but also refuse a later minor version, whose new facts a rewrite would drop."""
    found = parse(path, data)
    if found and found.header and (found.header.minor or 0) > _MINOR:
        raise ListingVersionError(path, f"2.{found.header.minor}")
    return found


def decode(path: str, data: bytes | None) -> frozenset[str] | None:
    """Return the names in the value of `path`, or None if it is no listing. Raises ListingVersionError."""
    found = parse(path, data)
    return None if found is None else frozenset(found.marks)


def _header_of(line: str) -> Header | None:
    try:
        fields = json.loads(line)
    except ValueError, RecursionError:
        return None
    if not isinstance(fields, dict) or not {"czxid", "version"} <= fields.keys():
        return None
    known = {key: value for key, value in fields.items() if key in _HEADER_TYPES}
    return Header(**known) if all(type(value) is _HEADER_TYPES[key] for key, value in known.items()) else None
