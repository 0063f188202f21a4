"""Finding znodes by their paths or their data, in one tree or in the whole history."""

import fnmatch
import re
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.model import record as records
from zkstore.model import txns
from zkstore.model.integers import unpack_int32
from zkstore.model.paths import is_at_or_below, name_of
from zkstore.offline.inspection import txn_listing
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.tree_usage import ProgressCounter
from zkstore.offline.inspection.view import View

_WILDCARD: Final = re.compile(r"[*?\[]")
_BYTE_ESCAPE: Final = r"\x"

Matches = Callable[[bytes], object]


class Write(NamedTuple):
    """A value that a znode has had, and the zxid at which it got that value."""

    zxid: int
    path: bytes
    data: bytes | None


def path_matcher(pattern: str, *, is_regex: bool = False, ignores_case: bool = False) -> Matches:
    """Return a predicate that matches paths. Raises StorageError for an invalid regex.

    `*`, `?` and `[...]` work as in a shell, except that `*` also matches slashes. A glob with a slash must match the
    whole path, and a glob without a slash must match the znode's name. A pattern without wildcards matches anywhere in
    the path.
    """
    flags = re.IGNORECASE if ignores_case else 0
    if is_regex:
        return _matcher(pattern, flags)
    if not _WILDCARD.search(pattern):
        return _matcher(re.escape(pattern), flags)
    glob = _matcher(rf"\A{fnmatch.translate(pattern)}", flags)
    if "/" in pattern:
        return glob
    return lambda path: glob(name_of(path))


def data_matcher(pattern: str, *, is_fixed: bool = False, ignores_case: bool = False) -> Matches:
    """Return a predicate that searches data for a regex or a fixed string. Raises StorageError for an invalid regex."""
    flags = re.MULTILINE | (re.IGNORECASE if ignores_case else 0)
    return _matcher(re.escape(pattern) if is_fixed else pattern, flags)


def find(
    view: View, below: bytes, after: bytes | None, matches: Matches, progress: ProgressCounter
) -> Iterator[tuple[bytes, bytes]]:
    """Yield (path, record) for each znode whose path matches."""
    for rows in view.slices(below, after):
        for path, record in rows:
            if matches(path):
                yield path, record
        progress(len(rows))


def grep(
    view: View, below: bytes, after: bytes | None, matches: Matches, progress: ProgressCounter
) -> Iterator[tuple[bytes, bytes]]:
    """Yield (path, record) for each znode whose data matches."""
    for rows in view.slices(below, after):
        for path, record in rows:
            (length,) = unpack_int32(record)  # A record begins with its data's length, which is -1 for null.
            if length >= 0 and matches(record[4 : 4 + length]):
                yield path, record
        progress(len(rows))


def writes(source: Source, below: bytes, up_to_zxid: int, progress: ProgressCounter) -> Iterator[Write]:
    """Yield each value that the source holds for a subtree: first those that are older than the log, then the log's."""
    start_zxid = source.info.start.zxid
    seen: set[tuple[int, bytes]] = set()
    # Only the trees up to the first that the log continues can have a value that no other tree or txn has.
    for first_zxid, _ in source.info.reach:
        if first_zxid > up_to_zxid:
            break
        for path, record in source.view(first_zxid).znodes(below):
            zxid = records.stat_of(record).mzxid
            if zxid <= start_zxid and (zxid, path) not in seen:
                seen.add((zxid, path))
                yield Write(zxid, path, records.data_of(record))
        if first_zxid >= start_zxid:
            break

    for zxid, txn in txn_listing.list_txns(source, start_zxid, up_to_zxid, path=below, progress=progress):
        for part in txn.changes if isinstance(txn, txns.MultiTxn) else [txn]:
            fields = txn_listing.fields_of(part)
            if "data" in fields and is_at_or_below(fields["path"], below):
                yield Write(zxid, fields["path"], fields["data"])


def _matcher(pattern: str, flags: int) -> Matches:
    r"""Return a function that searches bytes for a regex. Raises StorageError if the regex is invalid.

    Valid UTF-8 is searched as text, so that a multi-byte letter is one character. ASCII, the common case, needs no
    decoding for that. Other data is searched as bytes, and so is all data if the pattern has a byte escape such as
    `\xff`.
    """
    try:
        in_text = re.compile(pattern, flags)
    except re.error as error:
        raise StorageError(f"{pattern!r} is not a regular expression ({error})") from error
    in_bytes = _compile_for_bytes(pattern, flags)
    if in_bytes is None:
        return lambda content: in_text.search(content.decode("utf-8", "surrogateescape"))
    if _BYTE_ESCAPE in pattern:
        return in_bytes.search
    is_ascii = pattern.isascii()

    def matches(content: bytes) -> object:
        """Return the match, or None."""
        if is_ascii and content.isascii():
            return in_bytes.search(content)
        try:
            return in_text.search(content.decode())
        except UnicodeDecodeError:
            return in_bytes.search(content)

    return matches


def _compile_for_bytes(pattern: str, flags: int) -> re.Pattern[bytes] | None:
    r"""Compile the regex for bytes, or return None if it is valid only for text, as `\u4e2d` is.

    A pattern that was typed in another encoding than UTF-8 matches its original bytes.
    """
    try:
        return re.compile(pattern.encode("utf-8", "surrogateescape"), flags)
    except re.error, UnicodeEncodeError:
        return None
