"""Marks in a recording: what the storage was asked for, and when it said that it was done.

    begin      the recording goes on where another one's disk was cut off: what that disk held
    <what>     the storage was asked for `what`: append, promise, belong, cut, drop, install, remove
    done       it returned; the value is `what`
    refused    it said that nothing of it has happened
    failed     it said that it does not know
    taken      there is a snapshot of that zxid
    told       somebody outside was told of a zxid that is on this disk
    promised   somebody outside was told of an epoch that is

A mark of what was asked for holds what came with it; `oracle` reads them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from tools.crash.powercut.recorder import Recorder
from zkstore.errors import DiskFullError, StorageError
from zkstore.protocol.messages import ENROLLED
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.snapshots import Snapshots
from zkstore.storage.store import Store

_INCOMING: Final = "tree.incoming"

_Wrap = Callable[[Any], Any]
"""Makes another method of a method."""


def _promises(log: Log, epochs: Epochs, *, enrols: bool = False) -> tuple[int, int, int | None]:
    return *epochs, ENROLLED if enrols else log.enrolment


@contextmanager
def witnessed(recorder: Recorder) -> Iterator[None]:
    """Everything that is asked of any store of this process is marked in the recording meanwhile."""
    witness = _Witness(recorder)
    witness.take_place()
    try:
        yield
    finally:
        witness.leave()


class _Witness:
    """Stands in front of the storage's methods."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._originals: list[tuple[type[Any], str, Any]] = []
        # What has come in of trees that are to replace a server's own: its znodes, and its mark with its sessions.
        self._arrivals: dict[Checkpoint, tuple[list[Any], Any]] = {}

    def take_place(self) -> None:
        """From now on, all is marked."""
        marked, replace = self._marked, self._replace
        replace(Log, "append", marked("append", lambda _, segments: [segment.data for segment in segments]))
        replace(Log, "set_epochs", marked("promise", _promises))
        replace(Log, "set_enrolment", marked("promise", lambda self, enrolment: (*self.epochs, enrolment)))
        replace(Log, "set_ensemble_id", marked("belong", lambda _, ensemble_id: ensemble_id))
        replace(Log, "truncate_after", marked("cut", lambda _, zxid: zxid))
        replace(Log, "drop_before", marked("drop", lambda _, zxid, *__, **___: zxid))
        replace(Snapshots, "take", self._taking)
        replace(Snapshots, "remove", marked("remove", lambda _, zxid: zxid))
        replace(Store, "install", marked("install", self._arrived))
        replace(Checkpoint, "put_for_good", self._collecting)
        replace(Checkpoint, "finish", self._finishing)

    def leave(self) -> None:
        """All methods are what they were."""
        for owner, name, original in self._originals:
            setattr(owner, name, original)

    def _replace(self, owner: type[Any], name: str, wrap: _Wrap) -> None:
        original = getattr(owner, name)
        self._originals.append((owner, name, original))
        setattr(owner, name, wrap(original))

    def _marked(self, what: str, value: Callable[..., Any]) -> _Wrap:
        """One mark before the method, and one for how it ended.

        `value` gets what the method gets, before it is called, and gives what the first mark holds.
        """
        mark = self._recorder.mark

        def wrap(original: Any) -> Any:
            def call(self: Any, *arguments: Any, **keywords: Any) -> Any:
                mark(what, value(self, *arguments, **keywords))
                try:
                    result = original(self, *arguments, **keywords)
                except DiskFullError:
                    mark("refused", what)
                    raise
                except StorageError:
                    mark("failed", what)
                    raise
                mark("done", what)
                return result

            return call

        return wrap

    def _taking(self, original: Any) -> Any:
        """One mark, and only after the call: what could not be taken leaves none."""
        mark = self._recorder.mark

        def take(self: Snapshots, checkpoint: Checkpoint, zxid: int) -> Any:
            taken = original(self, checkpoint, zxid)
            mark("taken", zxid)
            return taken

        return take

    # --- trees that come in -----------------------------------------------------------------------

    def _collecting(self, original: Any) -> Any:
        """Keeps the znodes. Checkpoints of the server's own are not looked at."""
        arrivals = self._arrivals

        def put(self: Checkpoint, znodes: Any) -> None:
            if self.path.name == _INCOMING:
                arrivals.setdefault(self, ([], None))[0].extend(znodes)
            original(self, znodes)

        return put

    def _finishing(self, original: Any) -> Any:
        """Keeps mark and sessions, also of a tree without any znodes."""
        arrivals = self._arrivals

        def finish(self: Checkpoint, mark: Any, sessions: Any, *rest: Any) -> None:
            if self.path.name == _INCOMING:
                rows, _ = arrivals.setdefault(self, ([], None))
                arrivals[self] = rows, (mark, sessions)
            original(self, mark, sessions, *rest)

        return finish

    def _arrived(self, _: Store, incoming: Checkpoint, loaded: object = None) -> Any:
        """The whole of it, for the mark of its install."""
        rows, (mark, sessions) = self._arrivals.pop(incoming)
        return mark.zxid, mark.digest, mark.crc, rows, [(number, *one) for number, one in sessions.items()]
