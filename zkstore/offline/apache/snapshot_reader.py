"""Reads an Apache snapshot into an `ApacheTree`, and verifies every checksum.

    magic "ZKSN", int version, long dbid
    sessions, ACLs and znodes; see `zkstore.apache.snapshot_records`
    the seal: long checksum, string "/"
    3.6 and later: long zxid, int version, long digest; and another seal
    3.9 and later: long last zxid; and another seal

Only the remaining length of the file shows which of the last two parts are present.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.apache import snapshot_records
from zkstore.apache.tree import ApacheTree
from zkstore.apache.txns import DIGEST_VERSION
from zkstore.errors import DamageError, FormatTooNewError, ProtocolError
from zkstore.model.acl import Acl
from zkstore.model.integers import INT32_MAX
from zkstore.offline.apache.streams import StreamWindow, pieces
from zkstore.offline.backup.compressed_files import read_so_far
from zkstore.storage import apache_magic
from zkstore.storage.durable_files import unreadable
from zkstore.storage.tree_image import gc_paused

MAGIC: Final = int.from_bytes(apache_magic.SNAPSHOT)
FORMAT_VERSION: Final = 2
SEAL_END: Final = b"\0\0\0\1/"
JUTE_MAXBUFFER: Final = 0xFFFFF
"""Apache's default for jute.maxbuffer, the limit for one field. When it reads a file, it allows twice as much."""

_VERSION_MAX: Final = 0xFF  # A higher version counts as damage, not as a future format.
_SAMPLE_BYTES: Final = 1 << 20
_ZNODE_BYTES: Final = 230  # what a znode takes in memory, beyond its bytes in the file
_SEAL_BYTES: Final = 13
_DIGEST_BYTES: Final = 20
_LAST_ZXID_BYTES: Final = 8
_ENDINGS: Final = {
    0: (False, False),
    _DIGEST_BYTES + _SEAL_BYTES: (True, False),
    _LAST_ZXID_BYTES + _SEAL_BYTES: (False, True),
    _DIGEST_BYTES + _LAST_ZXID_BYTES + 2 * _SEAL_BYTES: (True, True),
}
"""Maps the number of bytes after the first seal to whether they hold a digest, and whether they hold the last zxid."""


class _VersionError(DamageError):
    """A header has a version that no release writes."""


class SnapshotDigest(NamedTuple):
    """The digest in a snapshot. It describes the tree at `zxid`, when the snapshot's last znode was written."""

    zxid: int
    digest: int


class LoadedSnapshot(NamedTuple):
    """A loaded snapshot: its tree, which may be fuzzy, and its digest, if it has one."""

    tree: ApacheTree
    digest: SnapshotDigest | None


def read(file: Path, progress: Callable[[str], None], into: ApacheTree | None = None) -> LoadedSnapshot:
    """Read a snapshot, and report to `progress` periodically.

    Raises DamageError if the file is corrupt, and FormatTooNewError. To keep what was read before such an error, pass
    an empty tree as `into`.
    """
    tree = ApacheTree() if into is None else into
    try:
        return _read(file, progress, tree, iter)
    except (FormatTooNewError, _VersionError) as refusal:
        # The checksum covers the version. So read the file again with the known version in its header. If the checksum
        # then matches, only the version is damaged.
        try:
            _read(file, progress, tree, _with_known_version)
        except DamageError:
            raise refusal from None
        raise DamageError("the version in its header is damaged", where=file) from None


def _with_known_version(stream: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the stream with `FORMAT_VERSION` in place of the version in its header."""
    first = next(stream, b"")
    yield first[:4] + FORMAT_VERSION.to_bytes(4) + first[8:]  # The version follows 4 bytes of magic number.
    yield from stream


def _read(
    file: Path,
    progress: Callable[[str], None],
    tree: ApacheTree,
    amend: Callable[[Iterator[bytes]], Iterator[bytes]],
) -> LoadedSnapshot:
    """Read a snapshot into `tree`. `amend` may change the bytes before they are parsed; pass `iter` for no change."""
    try:
        with file.open("rb") as content, gc_paused():
            stream = amend(pieces(content, file))
            window = StreamWindow(stream, file, lambda: progress(read_so_far(content, f"{file.name}: ")))
            _read_header(window)
            _feed(window, snapshot_records.read(window, tree, INT32_MAX))
            _check_seal(window)
            return LoadedSnapshot(tree, _read_ending(window))
    except OSError as error:
        raise unreadable(error, DamageError(f"cannot be read: {error.strerror}", where=file)) from error
    except ProtocolError as error:
        raise DamageError(f"a record cannot be read ({error})", where=file) from error


def acls(path: Path) -> Iterator[tuple[Acl, ...]]:
    """Yield a snapshot's ACLs without reading its znodes, which come later. Raises OSError and DamageError."""
    tree = ApacheTree()
    with path.open("rb") as content:
        window = StreamWindow(pieces(content, path), path, lambda: None)
        _read_header(window)
        _feed(window, snapshot_records.read_up_to_znodes(window, tree, INT32_MAX))
    yield from tree.acls.values()


def is_sealed(path: Path) -> bool:
    """Return whether a snapshot, which may be damaged, was written to its end. Raises OSError."""
    end = b""
    with path.open("rb") as content, suppress(DamageError):
        for piece in pieces(content, path):
            end = (end + piece)[-len(SEAL_END) :]
    return end == SEAL_END


def needed_bytes(path: Path) -> int:
    """Estimate the memory for a snapshot's tree, from its first znodes, whose data is not kept. Raises OSError."""
    tree = ApacheTree()
    count = 0
    with path.open("rb") as content:
        window = StreamWindow(pieces(content, path), path, lambda: None)
        with suppress(DamageError, ProtocolError, FormatTooNewError):
            _read_header(window)
            for needed in snapshot_records.read(window, tree, INT32_MAX):
                # The file's position matches the parsed bytes only right before the next piece is read.
                read_bytes = content.tell()
                window.need(needed)
                # Drop the data of the znodes that were just read.
                new_paths = list(islice(reversed(tree.nodes), len(tree.nodes) - count))
                tree.nodes.update(dict.fromkeys(new_paths, b""))
                count = len(tree.nodes)
                # Once the sample is large enough, scale its memory up to the size of the file.
                if content.tell() > read_bytes >= _SAMPLE_BYTES:
                    return (window.offset + _ZNODE_BYTES * len(tree.nodes)) * path.stat().st_size // read_bytes
    return window.offset + _ZNODE_BYTES * len(tree.nodes)


def _read_header(window: StreamWindow) -> None:
    magic, version = window.int32(), window.int32()
    window.int64()
    if magic != MAGIC:
        raise DamageError(
            f"this does not begin as a snapshot does, but with {magic & 0xFFFFFFFF:08x}", where=window.where
        )
    check_version(version, window.where)


def may_be_newer(version: int) -> bool:
    """Return whether a later release might write this version into a header."""
    return FORMAT_VERSION < version <= _VERSION_MAX


def check_version(version: int, where: Path) -> None:
    """Raise unless the header of a snapshot or log has version 2, the only one in use since 2008."""
    if may_be_newer(version):
        raise FormatTooNewError(
            f"file format {version}; only {FORMAT_VERSION} is known, which Apache ZooKeeper 3.0 to 3.9 write",
            where=where,
            advice="Use a newer zkstore, or a snapshot from ZooKeeper 3.9 or earlier",
        )
    if version != FORMAT_VERSION:
        raise _VersionError(f"file format {version} instead of {FORMAT_VERSION}", where=where)


def _feed(window: StreamWindow, reading: Iterator[int]) -> None:
    """Run a parser, which yields the number of bytes that it needs next."""
    try:
        for needed in reading:
            window.need(needed)
    except ProtocolError as error:
        raise window.damage(str(error)) from error


def _read_ending(window: StreamWindow) -> SnapshotDigest | None:
    """Read the parts that newer servers write after the znodes, and return the digest, if there is one."""
    left = window.available(_DIGEST_BYTES + _LAST_ZXID_BYTES + 2 * _SEAL_BYTES + 1)
    if left not in _ENDINGS:
        raise window.damage(f"{left} bytes or more follow, which is no known ending")
    has_digest, has_last_zxid = _ENDINGS[left]
    digest = None
    if has_digest:
        zxid = window.int64()
        version = window.int32()
        value = window.int64()
        _check_seal(window)
        if zxid and version == DIGEST_VERSION:
            digest = SnapshotDigest(zxid, value & 0xFFFFFFFFFFFFFFFF)
    if has_last_zxid:
        window.int64()  # The zxid in the file's name is used instead.
        _check_seal(window)
    return digest


def _check_seal(window: StreamWindow) -> None:
    computed = window.checksum()
    written = window.int64()
    if window.buffer() != b"/" or computed != written:
        raise window.damage(f"the checksum of the content is {computed:08x}, but the file says {written:08x}")
