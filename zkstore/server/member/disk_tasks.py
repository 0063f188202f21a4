"""What a member asks of its disk, and what each of that does to the store. Plain calls, which block."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from zkstore import failpoints
from zkstore.errors import ConfigError, DiskFullError, StorageError
from zkstore.model.tree import SessionRecord
from zkstore.replica.leading.reconfig import members_in
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.directory import reached
from zkstore.storage.durable_files import memory_gone
from zkstore.storage.facts import Epochs
from zkstore.storage.image import Mark
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store
from zkstore.zab.effects import (
    Adopt,
    Append,
    Belong,
    Cut,
    DiskEffect,
    GoOver,
    Install,
    InstallAll,
    InstallBegin,
    InstallRows,
    Promise,
)


class Probe(NamedTuple):
    """Write something that changes nothing: whether the disk takes writes again."""


class Overrule(NamedTuple):
    """Note that server lines with this `Membership.members_crc` are a record of what was: see `zab.own_lines`."""

    members_crc: int


class Settle(NamedTuple):
    """Note that all that the leader of this epoch has sent, and will send, is committed: see `Log.settled_epoch`."""

    epoch: int


Memo: TypeAlias = Overrule | Settle
"""Nobody waits for these."""

Task: TypeAlias = DiskEffect | Probe | Memo | GoOver


@dataclass(slots=True)
class TaskReport:
    """What became of one task.

    Attributes:
        error: None if it is on disk.
        is_fatal: the log can be trusted no more.
        recovered: the tree that an Install has brought.
        took_ms: the commit that it was part of.
    """

    task: Task
    error: StorageError | None = None
    is_fatal: bool = False
    recovered: Recovered | None = None
    took_ms: float = 0.0


class Writer:
    """Writes a store's log, facts and incoming trees.

    `tree_lock` is held while an incoming tree takes the place of the store's checkpoint: code that writes or copies the
    checkpoint holds it, too.

    What a `GoOver` says is noted before anything later is written. A task that finds it not noted yet, for want of
    space, does that first, or fails.

    Attributes:
        make_room: empties the tree in memory before the next incoming one is loaded. A failure after that is fatal:
            the next start finds the old tree on disk.
    """

    def __init__(self, store: Store, tree_lock: threading.Lock) -> None:
        self.make_room: Callable[[], None] | None = None
        self._store = store
        self._tree_lock = tree_lock
        self._incoming: tuple[InstallBegin, Checkpoint] | None = None
        self._to_note: GoOver | None = None

    def carry_out(self, tasks: Sequence[Task]) -> list[TaskReport]:
        """One task, or segments that share a commit; all are on disk when this returns, or none."""
        started_s = time.perf_counter()
        recovered: Recovered | None = None
        try:
            if self._to_note is not None and not isinstance(tasks[0], Memo | GoOver):
                self._note_version()
            if type(tasks[0]) is Append:
                failpoints.hit("write.before_append")
                self._store.append([task.segment for task in tasks if type(task) is Append])
            else:
                recovered = self._do(tasks[0])
        except StorageError as error:
            # A log that was full is as it was. An arriving tree that does not fit its digest has replaced nothing.
            return [TaskReport(tasks[0], error, is_fatal=self._is_fatal(tasks[0], error))]
        except MemoryError:
            return [TaskReport(tasks[0], memory_gone(self._store.directory.root), is_fatal=True)]
        took_ms = (time.perf_counter() - started_s) * 1000
        return [TaskReport(task, None, False, recovered, took_ms) for task in tasks]

    def close(self) -> None:
        """Let go of a tree that has not arrived whole."""
        if self._incoming is not None:
            self._incoming[1].abandon()
            self._incoming = None

    def _is_fatal(self, task: Task, error: StorageError) -> bool:
        if isinstance(task, InstallBegin | InstallRows | InstallAll | Install):
            return self._incoming is None and isinstance(task, Install)
        return not isinstance(error, DiskFullError)

    def _do(self, task: Task) -> Recovered | None:
        """Anything but segments. Raises StorageError."""
        log = self._store.log
        match task:
            case Promise():
                failpoints.hit("discovery.promise.before")
                log.set_epochs(log.epochs._replace(accepted=task.epoch))
                failpoints.hit("discovery.promise.after")
            case Adopt():
                failpoints.hit("discovery.adopt.before")
                log.set_epochs(Epochs(max(task.epoch, log.epochs.accepted), task.epoch), enrols=task.enrols)
                if task.settles:
                    log.set_settled_epoch(task.epoch)
                failpoints.hit("discovery.adopt.after")
            case Belong():
                failpoints.hit("discovery.belong")
                log.set_ensemble_id(task.ensemble_id)
            case Cut():
                failpoints.hit("sync.cut.before")
                log.truncate_after(task.zxid)
            case InstallBegin():
                self.close()
                self._incoming = task, self._store.begin_incoming()
            case InstallRows():
                assert self._incoming is not None, "rows of no tree"
                self._incoming[1].put_for_good(task.rows)
            case InstallAll():
                assert self._incoming is not None, "a tree that has not begun"
                for rows in task.slices():
                    self._incoming[1].put_for_good(rows)
            case Install():
                return self._install(task)
            case Probe():
                log.set_epochs(log.epochs)
            case Overrule():
                with suppress(StorageError):  # The next thing that must be written will say so.
                    log.set_overruled_lines(task.members_crc)
            case Settle():
                with suppress(StorageError):  # Only tools that inspect the directory need it.
                    log.set_settled_epoch(task.epoch)
            case GoOver():
                self._to_note = task
                with suppress(StorageError):  # What comes next has to try it again.
                    self._note_version()
            case Append():
                raise AssertionError("segments go another way")
        return None

    def _note_version(self) -> None:
        """Raises StorageError, unless all that fails is to make way for an older release: that one has to wait then,
        but nothing else."""
        wanted = self._to_note
        if wanted is None:
            return
        try:
            self._store.go_over(*wanted)
            self._to_note = None
        except StorageError:
            known = reached(self._store.directory)
            if wanted.version > known.version or wanted.overflowed_zxid > known.overflowed_zxid:
                raise

    def _install(self, task: Install) -> Recovered:
        assert self._incoming is not None, "the end of no tree"
        begin, incoming = self._incoming
        sessions = {number: SessionRecord(timeout_ms, password) for number, timeout_ms, password in task.sessions}
        incoming.finish(Mark(begin.zxid, begin.digest, begin.crc, restarts_log=True), sessions)
        make_room, self.make_room = self.make_room, None
        if make_room is not None:
            self._incoming = None
            with self._tree_lock:  # A checkpoint that is under way still reads the old tree.
                make_room()
        failpoints.hit("incoming.before_load")
        loaded = self._store.load_incoming(incoming)  # What does not fit its digest ends here, with the old tree there.
        members = None
        with suppress(ConfigError):  # Of an observed ensemble, whose text is its own affair.
            members = members_in(loaded[0])
        if members is not None:
            self._store.go_over(max(members.ensemble_version, reached(self._store.directory).version))
        with self._tree_lock:
            self._incoming = None
            failpoints.hit("incoming.before_install")
            recovered = self._store.install(incoming, loaded)
            failpoints.hit("incoming.after_install")
            return recovered
