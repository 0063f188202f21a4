"""The checkpoint: the tree on disk, brought from one zxid to a later one by writing what changed in between.

One LMDB write batch takes it there, so that a crash leaves the old checkpoint or the new one. Random changes all over a
million znodes write hundreds of megabytes, for which the log's syncs would have to wait; so LMDB does not sync them
itself, they are sent to the disk in pieces, and until all of them are there `lmdb_file.way_back` leads back to the old
checkpoint.

LMDB holds every page of a batch in memory until it commits. Where there is no room for that, the file is copied, the
changes go into the copy in many small batches, and the copy takes the file's place by one rename once it is on disk.

The environment is open only while it is written, read or copied: what is mapped then does not count as the server's
memory later.

One caller at a time; its calls may come from different threads.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import Any, Final

import lmdb

from zkstore import failpoints
from zkstore.errors import DamageError, StorageError
from zkstore.model.tree import SessionRecord, Tree
from zkstore.storage import directory_moves, image
from zkstore.storage.durable_files import make_directory, sync_directory, sync_file, translating
from zkstore.storage.env import MAP_BYTES, Environment, lmdb_error, translated
from zkstore.storage.image import Counts, Mark, Progress
from zkstore.storage.large_files import Haste
from zkstore.storage.lmdb_file import way_back
from zkstore.storage.lmdb_file.page_file import PageFile

_COMMIT_BYTES: Final = 8 << 20
_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_BATCH_BYTES_MIN: Final = 1 << 20

Znodes = Sequence[tuple[bytes, bytes | None]]


class Checkpoint:
    """A tree in one LMDB environment at `path`.

    To bring it up to date: `begin`, `put` as often as it takes, `finish` or `abandon`. DiskFullError from any of
    these abandons it and leaves the checkpoint as it was.

    Attributes:
        progress: called with how far `load` is, if the caller wants to show that.
        batch_bytes_max: the memory that one batch of `put` may take; None where there is no limit.
    """

    def __init__(self, path: Path, *, map_bytes: int = MAP_BYTES) -> None:
        self.path = path
        self.progress: Progress | None = None
        self.batch_bytes_max: int | None = None
        self._map_bytes = map_bytes
        self._env: Environment | None = None
        self._batch: Any = None
        # What was done so far, to do it again where the map has to grow. The tree holds nearly all of it anyway.
        self._steps: list[Callable[[Environment], None]] = []
        self._committed_bytes = self._waiting_bytes = 0
        self._cost = _Cost(0)
        self._is_copy = False

    # --- reading ----------------------------------------------------------------------------------

    def exists(self) -> bool:
        """Whether there is anything to be read, sound or not."""
        return self._file.exists() and self._file.stat().st_size > 0

    def mark(self) -> Mark | None:
        """What the checkpoint is of; None where there is none. Raises FormatTooNewError and DamageError."""
        if not self.exists():
            return None
        with self._opened() as env:
            return image.read_mark(env)

    def load(self) -> tuple[Tree, Mark] | None:
        """The tree, its digest compared; None where there is none. Raises FormatTooNewError and DamageError."""
        if not self.exists():
            return None
        assert self._env is None, "the checkpoint is being written"
        return image.load(self.path, self.progress)

    def copy_to(self, file: Path, haste: Haste) -> int:
        """A compact copy in a new file, on disk when this returns; its CRC-32. Raises as `Environment.copy_to`."""
        with self._opened() as env:
            return env.copy_to(file, haste)

    # --- writing ----------------------------------------------------------------------------------

    def begin(self) -> None:
        """Open the environment and a batch."""
        assert self._env is None, "a checkpoint is under way already"
        failpoints.hit("checkpoint.begin")
        self.go_back()
        self._open(self.path)
        self._cost = _Cost(self._leaf_bytes())

    def _open(self, path: Path) -> None:
        env = Environment(path, image.DATABASES, map_bytes=self._map_bytes, syncs_batches=False)
        try:
            self._batch = env.begin()
        except StorageError:
            env.close()
            raise
        self._env = env

    def put(self, znodes: Znodes) -> None:
        """Some changed znodes as (path, record), None for a deleted one; pass about 500 at a time, so that other
        threads get their turn."""
        bytes_max = self.batch_bytes_max
        if bytes_max is None:
            self._write(znodes)
            return
        bytes_max = max(bytes_max, _BATCH_BYTES_MIN)
        size = sum(map(len, filter(None, chain.from_iterable(znodes))))
        new_bytes = size + min(size, len(znodes) * _PAGE_BYTES)
        pieces: Iterable[tuple[Znodes, tuple[int, int]]] = [(znodes, (len(znodes), new_bytes))]
        if self._is_copy or self._cost.total_bytes + len(znodes) * _PAGE_BYTES + new_bytes > bytes_max:
            pieces = _pieces(znodes, min(bytes_max, _COMMIT_BYTES) // 2)
        for piece, cost in pieces:
            self._cost.add(cost)
            if self._cost.total_bytes > (min(bytes_max, _COMMIT_BYTES) if self._is_copy else bytes_max):
                if self._is_copy:
                    self._commit_some()
                else:
                    self._go_on_in_copy()
                self._cost = _Cost(self._leaf_bytes())
                self._cost.add(cost)
            self._write(piece)

    def _go_on_in_copy(self) -> None:
        """Leave the checkpoint as it is, and do the steps so far again in a copy of its file."""
        steps = self._steps
        self.abandon()
        self._is_copy = True
        try:
            make_directory(self._copy)
            with translating(self._copy):
                shutil.copy(self._file, self._copy)
            self._open(self._copy)
        except StorageError:
            self._close()
            raise
        for step in steps:
            self._do(step)
        self._commit_some()

    def _write(self, znodes: Znodes) -> None:
        def write(env: Environment) -> None:
            failpoints.hit("checkpoint.put", lmdb_error)
            image.write_znodes(env, self._batch, znodes)

        self._do(write)

    def put_for_good(self, znodes: Sequence[tuple[bytes, bytes]]) -> None:
        """Put znodes of a tree that arrives whole. It does not count until its mark is written, so it is committed in
        steps, and little is kept in memory for a retry. Commits are rarer the more there is, as each writes pages
        anew."""
        self._write(znodes)
        self._waiting_bytes += sum([len(record) for _, record in znodes])
        if self._waiting_bytes >= min(self._committed_bytes, _COMMIT_BYTES):
            self._commit_some()
            self._committed_bytes += self._waiting_bytes
            self._waiting_bytes = 0

    def _commit_some(self) -> None:
        """Commit the batch and begin another, in a file that does not count yet."""
        env = self._env
        assert env is not None, "no checkpoint is under way"

        def commit(_: Environment) -> None:
            """The commit needs some pages of its own, for which the map may turn out too small."""
            failpoints.hit("incoming.rows.before_commit", lmdb_error)
            self._batch.commit()

        self._do(commit)
        try:
            failpoints.hit("incoming.rows.after_commit")
            env.begin_sync()
            self._batch = env.begin()
        except StorageError:
            self._close()
            raise
        self._steps = []

    def finish(
        self,
        mark: Mark,
        sessions: dict[int, SessionRecord],
        counts: Counts | None = None,
        haste: Haste | None = None,
    ) -> None:
        """Everything put is on disk and is the tree as of `mark`. Raises GivenUpError where there is no time for it.

        It spares the disk until `haste` is set. Without one, it runs at full speed.
        """
        if haste is None:
            haste = Haste()
            haste.set()

        def commit(env: Environment) -> None:
            """The mark goes with the last batch: it is never there without everything else."""
            failpoints.hit("checkpoint.finish.before_mark", lmdb_error)
            image.write_mark(env, self._batch, mark, sessions, counts)
            failpoints.hit("checkpoint.finish.before_commit", lmdb_error)
            if not self._is_copy:
                with PageFile(self._file) as pages:
                    way_back.note(self.path, pages.way_back())
            self._batch.commit()

        self._do(commit)
        try:
            self._sync(haste)
        finally:
            self._close()

    def abandon(self) -> None:
        """Discard the checkpoint under way. Harmless where no checkpoint is under way."""
        if self._env is not None:
            self._batch.abort()
            self._close()

    def go_back(self) -> None:
        """Undo the last batch if it may not have reached the disk completely. Raises StorageError."""
        shutil.rmtree(self._copy, ignore_errors=True)
        if way_back.noted(self.path) is not None:
            try:
                self._put_back()
            except DamageError:
                return  # `load` reports the damage, and a new checkpoint replaces this file, too.
            with translating(self._file):
                sync_file(self._file)
        way_back.forget(self.path)

    # --- standing in for another ------------------------------------------------------------------

    def replace_by(self, path: Path) -> None:
        """The environment in another directory becomes the checkpoint; the old one is gone.

        A crash leaves either, or neither in place; then `finish_replacing` puts the new one there. So does an error:
        raises StorageError.
        """
        assert self._env is None, "a checkpoint is under way"
        shutil.rmtree(self._doomed, ignore_errors=True)
        with translating(self.path):
            failpoints.hit("checkpoint.replace.before_move")
            if self.path.exists():
                directory_moves.move(self.path, self._doomed)
            failpoints.hit("checkpoint.replace.between")
            directory_moves.move(path, self.path)
            failpoints.hit("checkpoint.replace.before_sync")
            sync_directory(self.path.parent)
        failpoints.hit("checkpoint.replace.before_remove")
        shutil.rmtree(self._doomed, ignore_errors=True)

    def finish_replacing(self, path: Path) -> None:
        """Finish a `replace_by` that a crash interrupted between its two steps; else nothing. Raises StorageError."""
        with translating(self.path):
            if self._doomed.exists() and not self.path.exists():
                directory_moves.move(path, self.path)
                sync_directory(self.path.parent)
        shutil.rmtree(self._doomed, ignore_errors=True)

    def move_to(self, path: Path) -> None:
        """Move the checkpoint's directory aside, replacing what is at the target. Raises StorageError."""
        with translating(self.path):
            if self.path.exists():
                shutil.rmtree(path, ignore_errors=True)
                failpoints.hit("checkpoint.aside.before_rename")
                directory_moves.move(self.path, path)
                failpoints.hit("checkpoint.aside.after_rename")
                sync_directory(self.path.parent)

    @property
    def _doomed(self) -> Path:
        return self.path.with_name(f".{self.path.name}.doomed")

    # --- inside -----------------------------------------------------------------------------------

    @property
    def _file(self) -> Path:
        return self.path / "data.mdb"

    @property
    def _copy(self) -> Path:
        return self.path.with_name(f".{self.path.name}.draft")

    def _leaf_bytes(self) -> int:
        """The size of all pages that znodes share. A batch copies each of them once at most."""
        env = self._env
        assert env is not None, "no checkpoint is under way"
        stats = [self._batch.stat(database) for database in env.databases.values()]
        return sum((stat["leaf_pages"] + stat["branch_pages"]) * stat["psize"] for stat in stats)

    def _sync(self, haste: Haste) -> None:
        """What was committed is on disk when this returns; else the checkpoint is the one before."""
        env = self._env
        assert env is not None, "no checkpoint is under way"
        try:
            with translating(self._file):
                failpoints.hit("checkpoint.finish.before_sync")
            env.sync(haste)
        except StorageError:
            if not self._is_copy:
                self._put_back()  # The way back is still needed: it is unknown how much of this batch is on disk.
            raise
        if self._is_copy:  # A crash leaves the old file or the new one.
            with translating(self._file):
                (self._copy / self._file.name).rename(self._file)
                sync_directory(self.path)
        way_back.forget(self.path)
        failpoints.hit("checkpoint.finish.after_commit")

    def _put_back(self) -> None:
        with PageFile(self._file) as pages:
            taken_back, page_bytes = pages.taken_back, pages.page_bytes
        if taken_back is not None:
            with translating(self._file), self._file.open("r+b", buffering=0) as file:
                os.pwrite(file.fileno(), taken_back.head, taken_back.page * page_bytes)

    @contextmanager
    def _opened(self) -> Iterator[Environment]:
        assert self._env is None, "the checkpoint is being written"
        env = Environment(self.path, image.DATABASES, map_bytes=self._map_bytes, read_only=True)
        try:
            yield env
        finally:
            env.close()

    def _do(self, step: Callable[[Environment], None]) -> None:
        """Do one step of the batch; where the map is too small, all steps again in a larger one."""
        env = self._env
        assert env is not None, "no checkpoint is under way"
        self._steps.append(step)
        left = [step]
        try:
            while left:
                try:
                    for one in left:
                        one(env)
                    left = []
                except lmdb.MapFullError:
                    self._batch.abort()
                    env.grow()
                    self._batch = env.begin()
                    left = self._steps
        except lmdb.Error as error:
            self.abandon()
            raise translated(error, self.path) from error
        except StorageError:
            self.abandon()
            raise

    def _close(self) -> None:
        if self._env is not None:
            self._env.close()
        self._env = self._batch = None
        self._steps = []
        if self._is_copy:
            self._is_copy = False
            shutil.rmtree(self._copy, ignore_errors=True)


class _Cost:
    """The memory that a batch takes at most, in a file whose shared pages have `leaf_bytes`."""

    def __init__(self, leaf_bytes: int) -> None:
        self._leaf_bytes = leaf_bytes
        self._znodes = self._new_bytes = 0

    def add(self, cost: tuple[int, int]) -> None:
        """Count some znodes: how many they are, and the bytes of new pages for them."""
        self._znodes += cost[0]
        self._new_bytes += cost[1]

    @property
    def total_bytes(self) -> int:
        """Each znode may lie in another page, which is copied."""
        return min(self._znodes * _PAGE_BYTES, self._leaf_bytes) + self._new_bytes


def _pieces(znodes: Znodes, bytes_max: int) -> Iterator[tuple[Znodes, tuple[int, int]]]:
    """The znodes in pieces that take about `bytes_max` of memory in a batch, each with what `_Cost.add` wants."""
    start = new_bytes = 0
    for end, (path, record) in enumerate(znodes, 1):
        if record is not None:
            size = len(path) + len(record)
            new_bytes += size + (size if size < _PAGE_BYTES else _PAGE_BYTES)  # Pages may stay half empty.
        if new_bytes + (end - start) * _PAGE_BYTES >= bytes_max or end == len(znodes):
            yield znodes[start:end], (end - start, new_bytes)
            start, new_bytes = end, 0
