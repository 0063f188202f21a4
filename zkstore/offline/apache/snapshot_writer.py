"""Writes a snapshot in the format of Apache ZooKeeper 3.9, from which 3.4 to 3.9 can start.

Servers since 3.6 verify the digest at the end. Older servers ignore the trailing parts that they do not know.
"""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple
from zlib import adler32

from zkstore.apache.conversion import password_of
from zkstore.apache.tree import OPEN_ACL_KEY, RawStat, is_ttl, node_digest
from zkstore.apache.txns import DIGEST_VERSION
from zkstore.common import file_status
from zkstore.common.progress import CountReport, Stage
from zkstore.errors import DamageError
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import ROOT
from zkstore.model.sessions import tombstones_in, without_tombstones
from zkstore.model.stat import children_created
from zkstore.model.tree import DIGEST_MASK
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache.layout import VERSION_DIRECTORY
from zkstore.offline.apache.snapshot_reader import FORMAT_VERSION, MAGIC
from zkstore.offline.backup.atomic_files import atomic_write, flush_for_reading_back
from zkstore.offline.backup.content import TreeContent, verified_znodes, znode_count
from zkstore.offline.backup.new_directory import require_empty
from zkstore.protocol import jute
from zkstore.storage.durable_files import make_directory, replace_file, sync_directory, to_storage_error
from zkstore.storage.log_metadata import Epochs

_HEADER: Final = Struct(">iiq")  # magic, version, dbid
_SESSION: Final = Struct(">qi")  # session id, timeout
_DIGEST: Final = Struct(">qiQ")  # zxid, digest version, digest
_PIECE_BYTES: Final = 1 << 20
_PIECE_ZNODES: Final = 2_000
_PROGRESS_PIECES: Final = 5


class SnapshotSummary(NamedTuple):
    """A summary of an exported snapshot.

    Attributes:
        strangers: the number of sessions that cannot reconnect, because Apache derives a different password.
        ttl_znodes: the number of TTL znodes. Apache supports them only with `zookeeper.extendedTypesEnabled=true`.
        containers: the number of containers. ZooKeeper 3.4 does not support them.
        data_bytes_max: the size of the largest znode's data.
    """

    snapshot: Path
    digest: int
    znodes: int
    sessions: int
    strangers: int
    ttl_znodes: int
    containers: int
    data_bytes_max: int


class _Totals:
    def __init__(self) -> None:
        self.digest = self.znodes = self.ttl_znodes = self.containers = self.data_bytes_max = 0


def write(content: TreeContent, epochs: Epochs, out: Path, progress: Callable[[str], None]) -> SnapshotSummary:
    """Create a directory that Apache can use as its dataDir: version-2/ with one snapshot and the epoch files.

    Raises DirectoryUnusableError if `out` is not empty, and StorageError. A failure leaves nothing behind.
    """
    was_there = file_status.exists(out)
    home = out / VERSION_DIRECTORY
    hidden = out / f".{VERSION_DIRECTORY}.draft"
    shutil.rmtree(hidden, ignore_errors=True)  # A killed export leaves it behind.
    require_empty(out)
    try:
        make_directory(hidden)
        epoch = epoch_of(content.zxid)
        current = max(epochs.current, epoch)
        replace_file(hidden / "currentEpoch", b"%d" % current)
        replace_file(hidden / "acceptedEpoch", b"%d" % max(epochs.accepted, current))
        totals = _write_snapshot(content, hidden / f"snapshot.{content.zxid:x}", progress)
        hidden.rename(home)
        sync_directory(out)
    except OSError as error:
        raise to_storage_error(error, out) from error
    finally:
        shutil.rmtree(hidden, ignore_errors=True)
        if not was_there and not file_status.exists(home):
            shutil.rmtree(out, ignore_errors=True)
    sessions = without_tombstones(content.sessions)
    strangers = sum(session.password != password_of(number) for number, session in sessions.items())
    return SnapshotSummary(
        home / f"snapshot.{content.zxid:x}",
        totals.digest & DIGEST_MASK,
        totals.znodes,
        len(sessions),
        strangers,
        totals.ttl_znodes,
        totals.containers,
        totals.data_bytes_max,
    )


def _write_snapshot(content: TreeContent, path: Path, progress: Callable[[str], None]) -> _Totals:
    keys = _acl_keys(content)
    totals = _Totals()
    with atomic_write(path) as file:
        checksum = 1  # Adler-32's initial value
        for piece in _pieces(content, keys, totals, progress):
            checksum = adler32(piece, checksum)
            file.write(piece)
        digest = _DIGEST.pack(content.zxid, DIGEST_VERSION, totals.digest & DIGEST_MASK)
        # The znodes, the digest and the last zxid are each followed by a seal: the checksum so far, and "/".
        for ending in (b"", digest, jute.int64(content.zxid)):
            checksum = adler32(ending, checksum)
            seal = jute.int64(checksum) + jute.buffer(ROOT)
            checksum = adler32(seal, checksum)
            file.write(ending + seal)
        with flush_for_reading_back(file).open("rb") as written:
            actual = 1
            while piece := written.read(_PIECE_BYTES):
                actual = adler32(piece, actual)
        if actual != checksum:
            raise DamageError(
                "this file reads back differently than it was written", where=path, advice="Check the disk"
            )
    return totals


def _acl_keys(content: TreeContent) -> dict[tuple[Acl, ...], int]:
    """Number all ACLs except the open one, as Apache does. They precede the znodes, so this needs an extra pass."""
    keys: dict[tuple[Acl, ...], int] = {}
    for _, record in content.znodes():
        extras = records_.extras_of(record)
        if extras is not None and extras.acl != OPEN_ACL:
            keys.setdefault(extras.acl, len(keys) + 1)
    return keys


def _pieces(
    content: TreeContent, keys: dict[tuple[Acl, ...], int], totals: _Totals, progress: Callable[[str], None]
) -> Iterator[bytes]:
    yield _HEADER.pack(MAGIC, FORMAT_VERSION, -1)
    # A tombstone marks a session whose ephemerals are still being deleted. Apache has no such mark, so the session
    # gets the timeout 0: Apache then expires it at once, and deletes its remaining ephemerals.
    closing = set(tombstones_in(content.sessions).values())
    yield jute.vector(
        _SESSION.pack(number, 0 if number in closing else session.timeout_ms)
        for number, session in without_tombstones(content.sessions).items()
    )
    yield jute.vector(jute.int64(key) + jute.acl(acl) for acl, key in keys.items())
    piece: list[bytes] = []
    size = 0
    for path, record in verified_znodes(content):
        piece.append(_znode(path, record, keys, totals))
        totals.znodes += 1
        size += len(record)
        if len(piece) == _PIECE_ZNODES or size >= _PIECE_BYTES:
            yield b"".join(piece)
            piece = []
            size = 0
        if totals.znodes % (_PIECE_ZNODES * _PROGRESS_PIECES) == 0:
            progress(CountReport(totals.znodes, znode_count(content), "znodes written", Stage.WRITE_ZNODES))
    yield b"".join(piece) + jute.buffer(ROOT)


def _znode(path: bytes, record: bytes, keys: dict[tuple[Acl, ...], int], totals: _Totals) -> bytes:
    stat = records_.stat_of(record)
    extras = records_.extras_of(record)
    key = OPEN_ACL_KEY
    owner = stat.ephemeral_owner
    has_overflowed = False
    if extras is not None:
        has_overflowed = extras.has_overflowed
        owner = extras.owner
        key = OPEN_ACL_KEY if extras.acl == OPEN_ACL else keys[extras.acl]
        totals.ttl_znodes += is_ttl(owner)
        totals.containers += owner == records_.CONTAINER_OWNER

    created = children_created(stat.cversion, stat.num_children, has_overflowed=has_overflowed)
    raw_stat = RawStat(
        stat.czxid, stat.mzxid, stat.ctime_ms, stat.mtime_ms, stat.version, created, stat.aversion, owner, 0, stat.pzxid
    )
    content = jute.buffer(records_.data_of(record))
    raw_tail = raw_stat.encode()
    name = b"" if path == ROOT else path
    totals.digest += node_digest(name, content + raw_tail)
    totals.data_bytes_max = max(totals.data_bytes_max, stat.data_length)
    # A snapshot's Stat lacks the 8 bytes of dataLength and numChildren, which precede the final pzxid.
    return jute.buffer(name) + content + jute.int64(key) + raw_tail[:-16] + raw_tail[-8:]
