"""Verifies a tree image as a load would, but without building the tree, and without LMDB.

A *tree image* is a checkpoint or a snapshot. Its *mark* holds its zxid, its digest, and the log's CRC at that zxid.

The digest covers every path, record and session, and so all data, Stats and ACLs. No checksum covers the image's mark
(`ImageMark`), so the mark is compared with the `expected` one from memory. All functions raise DamageError, and
StorageError if a read fails for another reason.
"""

from pathlib import Path
from struct import error as StructError

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError, FormatTooNewError
from zkstore.model.tree import DIGEST_MASK, session_digest
from zkstore.storage import tree_image
from zkstore.storage.lmdb_file.scan import Pause, Scan, ScannedFile
from zkstore.storage.tree_image import ImageMark


def check(
    path: Path, expected: ImageMark | None, pause: Pause, *, is_direct: bool = False, is_checkpoint: bool = False
) -> ImageMark:
    """Verify the whole image at `path`, and return its mark. For `is_direct`, see `scan.BlockReader`.

    With `is_checkpoint`, LMDB must also be able to copy it into a snapshot. A recovery does not need that.
    """
    with ScannedFile(path / "data.mdb", is_direct=is_direct) as file:
        scan = Scan(file)
        scan.pause = pause
        mark, sessions = _read_metadata(scan, path, expected)
        try:
            digest = sum(session_digest(*session) for session in tree_image.decode_sessions(sessions).items())
            for paths, records in scan.columns(b"znodes"):
                # This is `crc32(record, crc32(path))` for each znode, without a Python loop.
                digest += sum(map(crc32, records, map(crc32, paths), strict=False))
            for key, value in scan.rows(b"long"):
                long_path, record = tree_image.long_item(value)
                if key != tree_image.long_key(long_path):
                    raise tree_image.damage(path, mark.zxid, "a znode with a long path has the wrong key")
                digest += crc32(record, crc32(long_path))
        except (ValueError, TypeError, AttributeError, StructError) as error:
            raise tree_image.damage(path, mark.zxid, f"a znode or session cannot be read ({error})") from error
        if digest & DIGEST_MASK != mark.digest:
            text = f"its digest is {digest & DIGEST_MASK:016x}, and the tree's was {mark.digest:016x}"
            raise tree_image.damage(path, mark.zxid, text)
        scan.finish()
        if is_checkpoint:
            scan.check_page_count()
        return mark


def check_head(path: Path, expected: ImageMark) -> None:
    """Verify only what every update relies on: the meta pages, the free list, the list of tables and the mark."""
    with ScannedFile(path / "data.mdb") as file:
        _read_metadata(Scan(file), path, expected)


def _read_metadata(scan: Scan, path: Path, expected: ImageMark | None) -> tuple[ImageMark, bytes]:
    """Return the mark, and the row of the sessions."""
    scan.require_tables(tree_image.DATABASES)
    rows = dict(scan.rows(b"meta"))
    try:
        mark = tree_image.decode_mark(rows[b"mark"], path)
        sessions = rows[b"sessions"]
    except (KeyError, FormatTooNewError) as error:
        raise DamageError("the image's metadata cannot be read", where=path) from error
    if expected is not None and expected != mark:
        raise DamageError(f"the image has {mark}, and was written with {expected}", where=path)
    return mark, sessions
