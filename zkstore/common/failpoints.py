"""Failpoints: named places in the code at which a test can inject a crash, a delay or an error.

The code calls `hit` with a failpoint's name. That does nothing unless the failpoint was armed at startup, through the
variable ZKSTORE_FAILPOINTS:

    ZKSTORE_FAILPOINTS="log.journal.before_sync=delay(300)@5+;checkpoint.finish.before_commit=crash"

    crash        the process kills itself immediately, without flushing or cleaning up
    delay(MS)    the calling thread sleeps for that long
    fail(ERROR)  the error with that name in `errno` is raised, as the system or LMDB would raise it here

By default, an action triggers on every hit. With @5 it triggers only on the fifth hit, with @5-9 on the fifth to the
ninth, and with @5+ from the fifth on. The same name may be armed several times.

A server that runs inside a test's process has its own set of failpoints, a `Scope`. The test can arm those failpoints
while the server runs.

If nothing is armed, a hit costs one call that returns at once. Failpoints are hit per segment, per commit or more
rarely, and never per request. Each name appears at exactly one place in the source.
"""

from __future__ import annotations

import errno
import logging
import os
import re
import signal
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Final, NamedTuple
lazy from difflib import get_close_matches

from zkstore.errors import ConfigError
from zkstore.native import compiled, use_compiled

logger = logging.getLogger(__name__)

VARIABLE: Final = "ZKSTORE_FAILPOINTS"

# In `peer.send=delay(300)@5-9`, the groups are `peer.send`, `delay`, `300`, `5` and `-9`.
_ITEM_PATTERN: Final = (
    r"(?P<name>[a-z_.]+)\s*=\s*(?P<verb>[a-z]+)(?:\((?P<argument>[A-Za-z0-9]*)\))?"
    r"(?:@(?P<first>[1-9][0-9]*)(?P<rest>\+|-[1-9][0-9]*)?)?"
)
_NEAR_NAMES_MAX: Final = 3

_FULL: Final = ("ENOSPC", "EDQUOT")
_WRITING: Final = (*_FULL, "EIO", "EROFS")
_SYNCING: Final = (*_FULL, "EIO")
_NAMING: Final = (*_WRITING, "EACCES")  # for creating, renaming or removing a directory entry
_OPENING: Final = ("EMFILE", "ENFILE", "EACCES", "EIO", "ENOMEM")
_ACCEPTING: Final = ("EMFILE", "ENFILE", "ENOBUFS", "ENOMEM", "ECONNABORTED")
_CONNECTING: Final = ("ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH", "ETIMEDOUT")
_TRANSFERRING: Final = ("ECONNRESET", "EPIPE", "ETIMEDOUT")


class Failpoint(NamedTuple):
    """The description of a failpoint.

    Attributes:
        text: what has happened at that point, and what has not.
        errors: the names in `errno` of the errors that can really occur there. It is empty if nothing can fail.
    """

    name: str
    text: str
    errors: tuple[str, ...] = ()


FAILPOINTS: Final[Mapping[str, Failpoint]] = {
    name: Failpoint(name, text, errors)
    for name, text, errors in (
        # --- the data directory ---
        ("directory.make.before", "a directory is about to be created", _NAMING),
        ("directory.make.after", "a directory is created, but its parent is not synced yet", ()),
        ("directory.sync", "a directory is about to be synced", _SYNCING),
        ("file.sync", "a file's content is about to be synced", _SYNCING),
        ("file.replace.before_write", "a small file's temporary copy is about to be written", _WRITING),
        ("file.replace.before_rename", "a small file's temporary copy is synced, but not renamed yet", _NAMING),
        ("file.replace.after_rename", "a small file is replaced, but its directory is not synced yet", ()),
        ("format.before_write", "a new directory has a log and no format file yet", ()),
        ("format.after_write", "a new directory has its format file", ()),
        ("lock.before_open", "the directory's lock is about to be opened", ("EACCES", "EMFILE", "ENOSPC", "EROFS")),
        ("lock.taken", "the directory is locked", ()),
        ("store.opening_noted", "the directory is locked, and the marker `opening` is written", ()),
        ("store.recover.before", "the log is open, but the tree is not recovered yet", ()),
        ("store.recover.after", "the tree is recovered, and the marker `opening` still exists", ()),
        ("store.clean.before_write", "the log is closed, but the clean-shutdown marker is not written yet", ()),
        ("store.clean.before_remove", "the tree is recovered, and the clean-shutdown marker still exists", _NAMING),
        # --- an LMDB environment ---
        ("environment.open", "an LMDB file is about to be opened", _OPENING),
        ("environment.read", "a page of an LMDB file is about to be read, before LMDB sees it", ("EIO",)),
        ("environment.begin", "a checkpoint's batch is about to begin", ("ENOMEM",)),
        ("environment.grow", "the map was too small and is about to be doubled", ("ENOMEM",)),
        # --- the log ---
        ("log.open.found", "the log and the tree are read, and the log is not written yet", ()),
        ("log.journal.before_write", "segments are about to be written to the journal", _WRITING),
        ("log.journal.before_sync", "segments are in the journal, and its sync has not returned yet", _SYNCING),
        ("log.journal.after_sync", "segments are on disk in the journal", ()),
        ("log.settle.before_write", "segments are about to be flushed to the log's table", _WRITING),
        ("log.settle.before_sync", "the flush to the log's table is about to be committed", _WRITING),
        ("log.settle.after_sync", "segments are in the log's table, and still in the journal too", ()),
        ("log.append.after_sync", "segments are on disk, but the append has not returned yet", ()),
        ("log.append.after_failure", "an append has failed, and its generation has not ended yet", ()),
        ("log.facts.before_write", "the log's metadata is about to be written", _WRITING),
        ("log.facts.after_sync", "the log's metadata is on disk", ()),
        ("log.epochs.before_write", "the epochs are about to be written", ()),
        ("log.epochs.after_sync", "the epochs are on disk, but the call has not returned yet", ()),
        ("log.generation.created", "a new log has its generation file, but no LMDB file yet", ()),
        ("log.generation.before_write", "a new generation is about to be written", _WRITING),
        ("log.generation.before_sync", "a new generation is written, but not synced yet", _SYNCING),
        ("log.generation.after_sync", "a new generation is on disk", ()),
        ("log.drop.before_write", "the oldest segments are about to be purged", _WRITING),
        ("log.drop.before_sync", "the purge of the oldest segments is about to be committed", _WRITING),
        ("log.drop.after_sync", "the oldest segments are purged", ()),
        ("log.cut.before_write", "the generation has ended, and the log is about to be truncated", _WRITING),
        ("log.cut.before_sync", "the truncation of the log is about to be committed", _WRITING),
        ("log.cut.after_sync", "the log is truncated", ()),
        ("log.restart.before_write", "a new tree has arrived, and the log is about to be emptied", _WRITING),
        ("log.restart.after_sync", "the log is empty, and continues the new tree", ()),
        ("log.close.before", "the log is about to be closed cleanly", ()),
        # --- checkpoints and snapshots ---
        ("checkpoint.begin", "a checkpoint begins", ()),
        ("checkpoint.put", "some znodes are about to be put into the checkpoint's batch", _WRITING),
        ("checkpoint.finish.before_mark", "all znodes are in the checkpoint's batch", _WRITING),
        ("checkpoint.finish.before_commit", "the checkpoint's batch is about to be committed", _WRITING),
        ("checkpoint.finish.before_sync", "the checkpoint's batch is committed, but not synced yet", _SYNCING),
        ("checkpoint.finish.after_commit", "the checkpoint is on disk, but the call has not returned yet", ()),
        ("checkpoint.replace.before_move", "a new tree is about to replace the checkpoint", _NAMING),
        ("checkpoint.replace.between", "the old checkpoint is moved away, the new one is not in place yet", _NAMING),
        ("checkpoint.replace.before_sync", "the checkpoint is replaced, but the rename is not synced yet", ()),
        ("checkpoint.replace.before_remove", "the checkpoint is replaced, but the old one is not deleted yet", ()),
        ("checkpoint.aside.before_rename", "an unreadable checkpoint is about to be moved aside", _NAMING),
        ("checkpoint.aside.after_rename", "an unreadable checkpoint is moved aside", ()),
        ("snapshot.take.before", "a snapshot is about to be taken", _NAMING),
        ("snapshot.copy", "the checkpoint is about to be copied", _WRITING),
        ("snapshot.take.before_checksum", "a snapshot is copied, but its checksum is not written yet", ()),
        ("snapshot.take.before_rename", "a snapshot is on disk, but still under its temporary name", _NAMING),
        ("snapshot.take.after_rename", "a snapshot is renamed, but the rename is not synced yet", ()),
        ("snapshot.remove.before_rename", "a snapshot is about to be removed", _NAMING),
        ("snapshot.remove.after_rename", "a snapshot is renamed away, but its files are not deleted yet", ()),
        ("snapshot.check", "a snapshot's checksum is about to be verified", ("EIO", "EACCES", "EMFILE")),
        # --- recovery ---
        ("recovery.replay", "a tree is loaded, and the log is about to be replayed", ()),
        ("recovery.adopt.before_copy", "a snapshot is about to be copied to replace the checkpoint", _NAMING),
        ("recovery.adopt.after_copy", "a snapshot is copied, and the old checkpoint is still in place", ()),
        # --- an incoming tree ---
        ("incoming.begin", "an incoming tree is about to be received", _NAMING),
        ("incoming.rows.before_commit", "some znodes of an incoming tree are about to be committed", _WRITING),
        ("incoming.rows.after_commit", "some znodes of an incoming tree are committed", ()),
        ("incoming.before_load", "an incoming tree is complete, but not verified yet", ()),
        ("incoming.before_install", "an incoming tree is verified, and the old one is still in place", ()),
        ("incoming.after_install", "an incoming tree is installed, but consensus is not notified yet", ()),
        # --- the write path, and the other disk requests of consensus ---
        ("write.before_send", "a disk write is due, and no message has been sent to the other servers yet", ()),
        ("write.proposed", "the leader has sent a segment to its followers, but not logged it yet", ()),
        ("write.before_disk", "the messages to the other servers are sent, and the disk write is about to start", ()),
        ("write.before_append", "segments are about to be appended to the log", ()),
        ("write.before_ack", "a disk write is complete, but not acknowledged yet", ()),
        ("write.after_ack", "a write is acknowledged, and applied if it has a quorum; no reply is sent yet", ()),
        ("write.failed", "a disk write has failed, but consensus is not notified yet", ()),
        # --- checkpoints of a running server ---
        ("checkpoints.captured", "the tree's changes are about to be captured", ()),
        ("checkpoints.written", "a checkpoint is written, but the tree is not notified yet", ()),
        ("checkpoints.before_snapshot", "a snapshot is due", ()),
        ("checkpoints.before_purge", "a snapshot was taken, and history is about to be purged", ()),
        ("service.before_note", "the shutdown is complete, but its marker is not written yet", ()),
        # --- a member of an ensemble ---
        ("election.vote", "a vote is about to be sent to another server", ()),
        ("election.lead", "this server has begun to lead", ()),
        ("election.follow", "this server has begun to follow", ()),
        ("election.look", "this server looks for a leader", ()),
        ("discovery.dial", "this server is about to connect to the leader that it found", ()),
        ("discovery.promise.before", "an epoch is about to be promised", ()),
        ("discovery.promise.after", "a promised epoch is on disk, but not acknowledged yet", ()),
        ("discovery.adopt.before", "an epoch is about to be adopted", ()),
        ("discovery.adopt.after", "an adopted epoch is on disk, but not acknowledged yet", ()),
        ("discovery.belong", "the ensemble's id is about to be written", ()),
        ("sync.cut.before", "uncommitted segments are about to be truncated", ()),
        ("sync.history_read", "segments are about to be read for a learner", ()),
        ("sync.tree.open", "a snapshot is about to be opened for a learner", ("EIO", "EMFILE")),
        ("sync.tree.begin", "a snapshot is about to be sent to a learner", ()),
        ("sync.tree.rows", "some znodes are about to be sent to a learner", ()),
        ("sync.tree.end", "all znodes are sent to a learner, but the end of the snapshot is not", ()),
        # --- connections ---
        ("peer.accept", "a connection from another server is being accepted", _ACCEPTING),
        ("peer.dial", "a connection to another server is about to be opened", _CONNECTING),
        ("peer.hello", "another server's handshake has arrived, and has no reply yet", ()),
        ("peer.opened", "the handshake with another server is complete", ()),
        ("peer.send", "bytes are about to be sent to another server", _TRANSFERRING),
        ("peer.receive", "bytes are about to be received from another server", _TRANSFERRING),
        ("client.accept", "a connection from a client is being accepted", _ACCEPTING),
        ("client.before_answers", "replies that other input or the disk made ready are about to be sent", ()),
    )
}
"""Every failpoint, by name."""


Act = Callable[[Callable[[int], Exception]], None]
"""An injected action. Its argument builds the exception for an errno."""


class _ArmedAction:
    """An action on a failpoint, and the range of hits on which it triggers."""

    def __init__(self, text: str, act: Act, first: int, last: int | None) -> None:
        self.act = act
        self._text = text
        self._first = first
        self._last = last
        self._count = 0
        self.has_fired = False
        self._lock = threading.Lock()

    def is_due(self, name: str) -> bool:
        """Count a hit, and return whether the action triggers. Log the first time that it does."""
        with self._lock:
            self._count += 1
            if self._count < self._first or (self._last is not None and self._count > self._last):
                return False
            if not self.has_fired:
                self.has_fired = True
                logger.warning("failpoint %s: %s (hit %d)", name, self._text, self._count)
            return True


class InjectedCrash(BaseException):
    """Unwinds a thread of a server that has crashed within its `Scope`."""


class Injection:
    """The faults that a test has injected into one server.

    They last until `disarm`, the end of the `with` block, or an injected crash.
    """

    def __init__(self, scope: Scope, text: str) -> None:
        self._scope = scope
        self._actions: dict[str, list[_ArmedAction]] = {}
        for name, action in map(_parse_item, _items(text)):
            self._actions.setdefault(name, []).append(action)

    def __enter__(self) -> Injection:
        return self

    def __exit__(self, *_: object) -> None:
        self.disarm()

    @property
    def has_fired(self) -> bool:
        """Whether at least one of the faults that this object injected into the test server has happened."""
        return any(action.has_fired for actions in self._actions.values() for action in actions)

    def disarm(self) -> None:
        """Remove the faults that this object injected into the test server."""
        with suppress(ValueError):
            _armed.remove(self)


class Scope:
    """The failpoints of one server. The action `crash` calls `on_crash`.

    Attributes:
        crashed_at: the failpoint of the crash, or "". From then on every hit raises InjectedCrash, so that the
            server's other threads write nothing more.
    """

    def __init__(self, on_crash: Callable[[], None]) -> None:
        self.crashed_at = ""
        self._on_crash = on_crash
        self._cause: Injection | None = None
        self._releases: list[Callable[[], object]] = []

    @property
    def injections(self) -> list[Injection]:
        return [each for each in _armed.copy() if each._scope is self]

    def enter(self) -> None:
        """Use this scope in the calling thread, and in the tasks and worker threads of its event loop."""
        _scope.set(self)

    def arm(self, text: str) -> Injection:
        """Add the actions in `text`. Raises ConfigError."""
        injection = Injection(self, text)
        if injection._actions:
            _armed.append(injection)
        return injection

    def forget_crash(self) -> None:
        """Let the server start again. Call it once all of its threads have ended."""
        if self._cause is not None:
            self._cause.disarm()
            for release in reversed(self._releases):
                release()
        self._releases.clear()
        self.crashed_at = ""
        self._cause = None

    def hit(self, name: str, error_of: Callable[[int], Exception]) -> None:
        if self.crashed_at:
            raise InjectedCrash(self.crashed_at)
        # Count the hit for all actions first, because running one may raise.
        due = [
            (injection, action)
            for injection in self.injections
            for action in injection._actions.get(name, ())
            if action.is_due(name)
        ]
        for injection, action in due:
            try:
                action.act(error_of)
            except InjectedCrash:
                self.crashed_at = name
                self._cause = injection
                self._on_crash()
                raise


_armed: list[Injection] = []
_PROCESS: Final = Scope(lambda: os.kill(os.getpid(), signal.SIGKILL))
_scope: Final = ContextVar("failpoints", default=_PROCESS)


def release_after_crash(release: Callable[[], object]) -> None:
    """Register `release` to be called after this server has crashed within its `Scope`.

    `release` frees a resource that a real crash would free, such as a lock. Calling it must be harmless if the resource
    is already free.
    """
    if (scope := _scope.get()) is not _PROCESS:
        scope._releases.append(release)


def in_this_scope(function: Callable[[], None]) -> Callable[[], None]:
    """Wrap the target of a new thread, so that it has the failpoints of the server that starts it."""
    scope = _scope.get()

    def run() -> None:
        scope.enter()
        with suppress(InjectedCrash):
            function()

    return run


def system_error(code: int) -> OSError:
    """Return the OSError for an errno."""
    return OSError(code, os.strerror(code))


@compiled
def hit(name: str, error_of: Callable[[int], Exception] | None = None) -> None:
    """Run the actions that are armed for the failpoint `name`. `error_of` builds the exception for an errno."""
    if not _armed:
        return
    assert name in FAILPOINTS, f"{name} is no failpoint"
    _PROCESS.hit(name, error_of or system_error)
    if (scope := _scope.get()) is not _PROCESS:
        scope.hit(name, error_of or system_error)


def are_armed() -> bool:
    """Return whether any failpoint is armed for the calling server."""
    return bool(_armed) and bool(_PROCESS.injections or _scope.get().injections)


def arm(text: str) -> list[str]:
    """Replace the actions for the whole process by those in `text`, and return its items. Raises ConfigError."""
    former = _PROCESS.injections
    try:
        _PROCESS.arm(text)
    except ConfigError as error:
        raise ConfigError(f"{VARIABLE}: {error}") from None
    for injection in former:
        injection.disarm()
    return _items(text)


def arm_from(environ: Mapping[str, str]) -> None:
    """Arm the actions in the environment variable, and log a warning if there are any. Raises ConfigError."""
    items = arm(environ.get(VARIABLE, ""))
    if items:
        logger.warning("failpoints are armed, so this server will inject faults: %s", "; ".join(items))


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(";") if item.strip()]


def _parse_item(item: str) -> tuple[str, _ArmedAction]:
    match = re.fullmatch(_ITEM_PATTERN, item)
    if match is None:
        raise _error(item, "write NAME=ACTION, like log.journal.before_sync=delay(300)@5+")
    name, verb, argument = match["name"], match["verb"], match["argument"]
    failpoint = FAILPOINTS.get(name)
    if failpoint is None:
        raise _error(item, _unknown_name_message(name))
    first, last = _range(item, match["first"], match["rest"])
    if verb == "crash" and argument is None:
        return name, _ArmedAction("crash", _crash, first, last)
    if verb == "delay" and argument and argument.isdecimal():
        return name, _ArmedAction(f"delay({argument})", _delay(int(argument)), first, last)
    if verb == "fail" and argument:
        if argument not in failpoint.errors:
            can = f"one of {', '.join(failpoint.errors)}" if failpoint.errors else "nothing; use crash or delay(MS)"
            raise _error(item, f"what can fail there is {can}")
        return name, _ArmedAction(f"fail({argument})", _fail(getattr(errno, argument)), first, last)
    raise _error(item, "the actions are crash, delay(MS) and fail(ERROR)")


def _range(item: str, first: str | None, rest: str | None) -> tuple[int, int | None]:
    """Return the first and the last hit on which an action triggers. The last is None if there is no end."""
    if first is None:
        return 1, None
    if rest == "+":
        return int(first), None
    last = int(rest[1:]) if rest else int(first)
    if last < int(first):
        raise _error(item, f"it would begin at {first} and end before, at {last}")
    return int(first), last


def _unknown_name_message(name: str) -> str:
    near = get_close_matches(name, FAILPOINTS, _NEAR_NAMES_MAX, 0.5)
    if not near:
        near = [other for other in FAILPOINTS if other.startswith(name.partition(".")[0])][:_NEAR_NAMES_MAX]
    hint = f"did you mean {' or '.join(near)}? " if near else ""
    return f"there is no failpoint {name}; {hint}`zkstore failpoints` lists all"


def _error(item: str, what: str) -> ConfigError:
    return ConfigError(f"{item}: {what}")


# --- the actions ----------------------------------------------------------------------------------


def _crash(error_of: Callable[[int], Exception]) -> None:
    raise InjectedCrash


def _delay(delay_ms: int) -> Act:
    def act(error_of: Callable[[int], Exception]) -> None:
        time.sleep(delay_ms / 1000)

    return act


def _fail(code: int) -> Act:
    def act(error_of: Callable[[int], Exception]) -> None:
        raise error_of(code)

    return act


use_compiled(__name__)
