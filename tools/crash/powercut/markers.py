"""Adds markers to a recording when a storage operation is called and when it returns.

    begin      the recording continues from another one's image; the value is that image's state
    <what>     the operation `what` was called: append, promise, belong, cut, drop, install or remove
    done       the operation returned; the value is `what`
    refused    the operation failed and had no effect
    failed     the operation failed, and its effect is unknown
    taken      a snapshot of this zxid is complete
    told       a client or peer was told that this zxid is on disk
    promised   a peer was told that this epoch is on disk

The marker of a call holds the call's arguments. `oracle` interprets the markers.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from tools.crash.powercut.recorder import Recorder
from tools.harness.compiled_code import ignores_patch
from zkstore.errors import DiskFullError, StorageError
from zkstore.protocol.messages import ENROLLED
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.snapshots import Snapshots
from zkstore.storage.store import Store

_INCOMING: Final = "tree.incoming"

_Wrap = Callable[[Any], Any]
"""Wraps a method."""


def _promises(log: Log, epochs: Epochs, *, enrols: bool = False) -> tuple[int, int, int | None]:
    return *epochs, ENROLLED if enrols else log.enrolment


@contextmanager
def marking_operations(recorder: Recorder) -> Iterator[None]:
    """Within this block, mark the operations of every store in this process in the recording."""
    patches = _StoragePatches(recorder)
    patches.install()
    try:
        yield
    finally:
        patches.restore()


class _StoragePatches:
    """Patches the storage's methods to add markers."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._originals: list[tuple[type[Any], str, Any]] = []
        # The incoming trees received so far: the znodes of each, and its image mark with its sessions.
        self._arrivals: dict[Checkpoint, tuple[list[Any], Any]] = {}

    def install(self) -> None:
        """Patch the methods."""
        marked, replace = self._marked, self._replace
        replace(Log, "append", marked("append", lambda _, segments: [segment.data for segment in segments]))
        replace(Log, "set_epochs", marked("promise", _promises))
        replace(Log, "set_enrolment", marked("promise", lambda self, enrolment: (*self.epochs, enrolment)))
        replace(Log, "set_ensemble_id", marked("belong", lambda _, ensemble_id: ensemble_id))
        replace(Log, "truncate_after", marked("cut", lambda _, zxid, crc=None: zxid))
        replace(Log, "drop_before", marked("drop", lambda _, zxid, *__, **___: zxid))
        replace(Snapshots, "take", self._taking)
        replace(Snapshots, "remove", marked("remove", lambda _, zxid: zxid))
        replace(Store, "install", marked("install", self._arrived))
        replace(Checkpoint, "put_incoming", self._collecting)
        replace(Checkpoint, "finish", self._finishing)

    def restore(self) -> None:
        """Restore the original methods."""
        for owner, name, original in self._originals:
            setattr(owner, name, original)

    def _replace(self, owner: type[Any], name: str, wrap: _Wrap) -> None:
        assert not ignores_patch(owner, name), f"compiled code would not mark {name}"
        original = getattr(owner, name)
        self._originals.append((owner, name, original))
        setattr(owner, name, wrap(original))

    def _marked(self, what: str, value: Callable[..., Any]) -> _Wrap:
        """Return a wrapper that adds one marker before the call, and one for its result.

        `value` is called first with the method's arguments, and returns the first marker's value.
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
        """Wrap `Snapshots.take`. It gets a single marker, and only if it succeeds."""
        mark = self._recorder.mark

        def take(self: Snapshots, checkpoint: Checkpoint, zxid: int, *more: Any, **named: Any) -> Any:
            taken = original(self, checkpoint, zxid, *more, **named)
            mark("taken", zxid)
            return taken

        return take

    # --- incoming trees ---------------------------------------------------------------------------

    def _collecting(self, original: Any) -> Any:
        """Collect the znodes of an incoming tree. The server's own checkpoints are ignored."""
        arrivals = self._arrivals

        def put(self: Checkpoint, znodes: Any) -> None:
            if self.path.name == _INCOMING:
                arrivals.setdefault(self, ([], None))[0].extend(znodes)
            original(self, znodes)

        return put

    def _finishing(self, original: Any) -> Any:
        """Collect the image mark and the sessions of an incoming tree, even if it has no znodes."""
        arrivals = self._arrivals

        def finish(self: Checkpoint, mark: Any, sessions: Any, *rest: Any) -> None:
            if self.path.name == _INCOMING:
                rows, _ = arrivals.setdefault(self, ([], None))
                arrivals[self] = rows, (mark, sessions)
            original(self, mark, sessions, *rest)

        return finish

    def _arrived(self, _: Store, incoming: Checkpoint, loaded: object = None) -> Any:
        """Return the whole incoming tree, as the value of its "install" marker."""
        rows, (mark, sessions) = self._arrivals.pop(incoming)
        return mark.zxid, mark.digest, mark.crc, rows, [(number, *one) for number, one in sessions.items()]
