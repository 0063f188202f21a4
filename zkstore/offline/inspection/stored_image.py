"""Reads checkpoints and snapshots page by page without LMDB, and provides images that are in memory."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from pathlib import Path
from struct import error as StructError
from typing import Final

from zkstore.errors import DamageError
from zkstore.model import zxid as zxids
from zkstore.model.integers import unpack_int32
from zkstore.model.record import IMAGE_OVERHEAD, extras_of, image_end
from zkstore.model.tree import SessionRecord, Tree, session_digest
from zkstore.storage import tree_image
from zkstore.storage.lmdb_file.page_file import PageFile, Rows
from zkstore.storage.lmdb_file.tables import tables
from zkstore.storage.tree_image import ImageMark, TreeCounts

_ZNODES_PER_LEAF: Final = 16  # Callers give a slice's size in LMDB leaf pages, but a tree in memory has no pages.


class UnfinishedImageError(DamageError):
    """An image that was never finished, such as a server's first checkpoint while it is being written."""


class StoredImage:
    """The `TreeImage` in an LMDB environment, as it was when it was opened.

    Raises DamageError (also for an unfinished image), FormatTooNewError, MovedOnError and StorageError.
    """

    def __init__(self, path: Path, kind: str) -> None:
        self.path = path
        self._kind = kind
        self._file = PageFile(path / "data.mdb")
        try:
            self.meta = self._file.newest()
            self.size_bytes = self._file.size_bytes
            by_name = tables(self._file, self.meta)
            missing = [name.decode() for name in tree_image.DATABASES if name not in by_name]
            if missing:
                message = f"no tree was finished here: it has no table {', '.join(missing)}"
                raise UnfinishedImageError(message, where=self._file.path)
            self._short, self._long, self._meta_rows = (by_name[name] for name in tree_image.DATABASES)
            content = self._meta_rows.get(b"mark")
            if content is None:
                raise UnfinishedImageError("no tree was finished here: it has no mark", where=self._file.path)
            self.mark: ImageMark = tree_image.decode_mark(content, path)
            self.format_version = tree_image.format_of(content)
            self.counts: TreeCounts | None = tree_image.decode_counts(self._meta_rows.get(b"counts"), self.mark)
        except BaseException:
            self._file.close()
            raise

    @property
    def name(self) -> str:
        return self._kind if self._kind == "checkpoint" else f"{self._kind} of {zxids.text(self.mark.zxid)}"

    @property
    def znodes(self) -> int:
        """The number of znodes according to LMDB's statistics."""
        return self._short.root.entries + self._long.root.entries

    @property
    def problems(self) -> list[str]:
        """Messages about a damaged meta page, if the file is readable anyway."""
        return self._file.problems

    def sessions(self) -> dict[int, SessionRecord]:
        try:
            sessions = tree_image.decode_sessions(self._meta_rows.get(b"sessions"))
            # This fails if a field has the wrong type.
            sum(map(session_digest, sessions, sessions.values(), strict=True))
            return sessions
        except (ValueError, TypeError, AttributeError, StructError) as error:
            raise self._file.damage(f"the sessions cannot be read ({error})") from error

    def get_many(self, paths: Iterable[bytes]) -> Iterator[bytes | None]:
        wanted = list(paths)
        short = self._short.get_many(path for path in wanted if tree_image.long_key(path) is None)
        for path in wanted:
            key = tree_image.long_key(path)
            if key is None:
                record = next(short)
            else:
                value = self._long.get(key)
                record = None
                if value is not None:
                    _, record = self._long_item(value)
            if record is not None and (problem := record_problem(record)):
                raise self._file.damage(f"the record of {path.decode('utf-8', 'replace')} {problem}")
            yield record

    def slices(self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None) -> Iterator[Rows]:
        # Paths that are too long for an LMDB key are in a table of their own. Merge them in, in path order.
        long = self._long_paths
        at = bisect_left(long, start) if long else 0
        end = len(long) if stop is None or not long else bisect_left(long, stop)
        for rows in self._short.slices(start, stop, leaves=leaves, damage=damage):
            if at < end and long[at] < (last_path := rows[-1][0]):
                until = bisect_right(long, last_path, at, end)
                rows = sorted(rows + self._long_rows(long[at:until], damage))
                at = until
            if rows := self._valid_rows(rows, damage):
                yield rows
        if at < end and (rows := self._long_rows(long[at:end], damage)):
            yield rows

    def close(self) -> None:
        self._file.close()

    def _valid_rows(self, rows: Rows, damage: list[DamageError] | None) -> Rows:
        """Return the rows whose records are well-formed. Report the others in `damage`, or raise DamageError."""
        try:
            # A record needs a closer look only if its size is not that of a length field, the data and a Stat.
            # The second pass allows for null data, whose length is -1.
            suspects = [
                (path, record) for path, record in rows if len(record) - IMAGE_OVERHEAD != unpack_int32(record)[0]
            ]
            suspects = [
                (path, record)
                for path, record in suspects
                if len(record) - max(unpack_int32(record)[0], 0) != IMAGE_OVERHEAD
            ]
        except StructError:
            suspects = rows
        for path, record in suspects:
            problem = record_problem(record)
            if problem:
                error = self._file.damage(f"the record of {path.decode('utf-8', 'replace')} {problem}")
                if damage is None:
                    raise error
                damage.append(error)
                rows = [(other, its_record) for other, its_record in rows if other != path]
        return rows

    # --- paths that are too long for LMDB's keys; these are rare ------------------------------------

    @cached_property
    def _long_paths(self) -> list[bytes]:
        damage: list[DamageError] = []  # Damage is found again, and reported, when the records are read.
        items = (self._long_item(value) for rows in self._long.slices(damage=damage) for _, value in rows)
        return sorted(path for path, _ in items)

    def _long_rows(self, paths: list[bytes], damage: list[DamageError] | None) -> Rows:
        try:
            return [
                (path, record) for path, record in zip(paths, self.get_many(paths), strict=True) if record is not None
            ]
        except DamageError as error:
            if damage is None:
                raise
            damage.append(error)
            return []

    def _long_item(self, value: bytes) -> tuple[bytes, bytes]:
        try:
            return tree_image.long_item(value)
        except StructError as error:
            raise self._file.damage(f"a znode with a long path cannot be read ({error})") from error


def record_problem(record: bytes) -> str:
    """Return what is wrong with a record, or "" if it is safe to decode."""
    try:
        end = image_end(record)  # where the Stat ends, and any extras, such as an ACL, begin
        if end > len(record):
            return f"has {len(record)} bytes where there should be {end}"
        if end < len(record):
            extras_of(record)
    except (StructError, ValueError, TypeError) as error:
        return f"cannot be read ({error})"
    return ""


class ImageInMemory:
    """A `TreeImage` whose znodes are all in memory. `paths` are the keys of `records`, sorted."""

    name: str
    mark: ImageMark
    counts: TreeCounts | None

    def __init__(self, records: Mapping[bytes, bytes], paths: list[bytes], sessions: dict[int, SessionRecord]) -> None:
        self._records = records
        self._paths = paths
        self._sessions = sessions

    def sessions(self) -> dict[int, SessionRecord]:
        return dict(self._sessions)

    def get_many(self, paths: Iterable[bytes]) -> Iterator[bytes | None]:
        return map(self._records.get, paths)

    def slices(self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None) -> Iterator[Rows]:
        paths = self._paths
        step = leaves * _ZNODES_PER_LEAF
        end = len(paths) if stop is None else bisect_left(paths, stop)
        for at in range(bisect_left(paths, start), end, step):
            yield [(path, self._records[path]) for path in paths[at : min(at + step, end)]]

    def close(self) -> None:
        """Do nothing, because no file is open."""


class EmptyImage(ImageInMemory):
    """The image of a new server, at zxid 0."""

    def __init__(self) -> None:
        tree = Tree.new()
        super().__init__(dict(tree.records.items()), sorted(tree.records), {})
        self.name = "beginning"
        self.mark = ImageMark(zxid=0, digest=tree.digest, crc=0)
        self.counts = TreeCounts(len(tree.records), tree.data_bytes, ephemerals=0)
