"""Whether a host runs the files of PATH, or its last good ones: a push is final, and an edit is on probation.

A failure need not come from the edit: the database may be down, or the service may start slowly. So a host stays on its
last good files only if it is well there, and tries PATH again when they fail too. `znode_tracker` acts on this.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from zkstore.deploy.follow.contents import Files
lazy from zkstore.deploy.formats.pushed_versions import PushedVersion

PATIENCE_S: Final = 3.0
RESTART_PATIENCE_S: Final = 30.0
"""How long the command may fail on the last good files. A supervisor often refuses to restart what has just crashed."""


class Release(NamedTuple):
    """Some files, and the push that they come from, if that is known."""

    files: Files
    pushed: PushedVersion | None


class State(Enum):
    FOLLOWING = auto()  # It runs the files of PATH.
    GOING_BACK = auto()  # An edit has failed, and it tries its last good files.
    BACK = auto()  # It has been well on those.
    RETRYING = auto()  # They have failed too, so it tries PATH again.
    WAITING = auto()  # Both fail. It waits on the files that have been well since the edit.


_AFTER_FAILURE: Final = frozendict(
    {
        State.FOLLOWING: State.GOING_BACK,
        State.GOING_BACK: State.FOLLOWING,
        State.BACK: State.RETRYING,
        State.RETRYING: State.WAITING,
    }
)
"""The next state once the service has failed for PATIENCE_S."""

_ON_GOOD_FILES: Final = frozenset({State.GOING_BACK, State.BACK, State.WAITING})


class Probation:
    """The decisions of one host. `good` is what an earlier follower was last well on.

    Attributes:
        good: the files to which the host may go back, or None.
        reason: how the last edit that it went back from has failed.
        due_s: when a failure that lasts changes the state, or None.
    """

    def __init__(self, good: Release | None, *, is_file: bool) -> None:
        self._is_file = is_file
        self._state = State.FOLLOWING
        self._path = good  # the newest files of PATH, with the newest push that is known
        self._is_final = False  # whether their last change was a push
        self._is_new = True  # whether it has not seen PATH yet
        self.good = good
        self.reason = ""
        self.due_s: float | None = None

    @property
    def fallback(self) -> Release | None:
        """What the host must run instead of PATH, or None."""
        return self.good if self._state in _ON_GOOD_FILES else None

    def note_path(self, path: Release, *, has_listing: bool = True) -> None:
        """Note the newest state of PATH. A write that changes no file, such as a lock, changes nothing.

        Without any listing, each change may be a push with `--no-listing`, and so counts as a push.
        """
        before = self._path or Release({}, None)
        is_push = self._is_push(path.pushed, before.pushed) if has_listing else path.files != before.files
        if is_push or path.files != before.files:
            if is_push or self._state is not State.FOLLOWING:  # Otherwise a busy file would hide a failure for ever.
                self.due_s = None
            self._state, self._is_final = State.FOLLOWING, is_push
        self._is_new = False
        self._path = Release(path.files, path.pushed or before.pushed)

    def _is_push(self, new: PushedVersion | None, old: PushedVersion | None) -> bool:
        if new is None:
            return False
        if old is None:
            return not (new.is_edited and (self._is_file or self._is_new))
        if not new.is_edited:
            # A push that changes no file has had no trial. It may bring a label, but keeps the time unless forced.
            return (new.time_ms or new.label) != (old.time_ms or old.label)
        # The edit may have come after a push that this host has not seen: while it was away, or to other files.
        if self._is_file or self._is_new:
            return False
        # A push keeps the edits of shared files. An undo, or the deletion of a folder, brings an older time back.
        return (new.time_ms or 0) > (old.time_ms or 0)

    def note_trial(self) -> None:
        """Note that the host switches to an offer, which ends any failure that is being timed."""
        self.due_s = None

    def note_result(self, live: Release, problem: str, now_s: float, *, checked_at_s: float | None) -> bool:
        """Note how the command and the health check fare on the live files. Return whether to switch now.

        `checked_at_s` is when the health check began, or None if the command has failed.
        """
        before = self.fallback
        if problem:
            self._note_failure(live, problem, now_s, checked_at_s)
        else:
            self._note_success(live)
        return (self.fallback is None) != (before is None)

    def _note_success(self, live: Release) -> None:
        self.due_s = None
        if self.fallback is not None and live.files == self.fallback.files:
            self._state = State.BACK
        else:
            self._state, self.good = State.FOLLOWING, live

    def _note_failure(self, live: Release, problem: str, now_s: float, checked_at_s: float | None) -> None:
        if self._state is State.FOLLOWING and not self._is_edit(live):
            self.good = self.due_s = None
            return
        if self._state is State.WAITING:
            self.due_s = None
            return
        if self.due_s is None:
            self.due_s = self._end_of_patience_s(now_s, checked_at_s)
        if now_s < self.due_s:
            return
        if self._state is State.FOLLOWING:
            self.reason = problem
        elif self._state is State.GOING_BACK:  # The edit is not to blame.
            self.good = None
        self._state, self.due_s = _AFTER_FAILURE[self._state], None

    def _end_of_patience_s(self, now_s: float, checked_at_s: float | None) -> float:
        if checked_at_s is not None:  # A check that waits for a slow start has been failing all that time.
            return checked_at_s + PATIENCE_S
        if self._state is State.GOING_BACK:
            return now_s + RESTART_PATIENCE_S
        return now_s + PATIENCE_S

    def _is_edit(self, live: Release) -> bool:
        """Return whether an edit has brought the live files to a host that was well."""
        if self.good is None or live.files == self.good.files:
            return False
        return not (self._is_final and self._path and live.files == self._path.files)
