"""The metadata records that a `log.Log` keeps beside its segments, and a reader for the metadata of a damaged log."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import msgpack

from zkstore.errors import DamageError
from zkstore.storage.lmdb_env import Environment


class Epochs(NamedTuple):
    """Zab's acceptedEpoch and currentEpoch: the newest epoch that this server accepted, and the one that it follows."""

    accepted: int
    current: int


class LogMetadata(NamedTuple):
    """The metadata that is carried over from a damaged log."""

    epochs: Epochs
    ensemble_id: bytes | None


class ErasureRecord(NamedTuple):
    """Records that `forget` erased the old versions of a znode, or of its whole subtree.

    Attributes:
        path: the path as text, with invalid UTF-8 replaced.
        as_of_zxid: versions that had been replaced by this zxid were erased.
        versions: how many versions were erased.
        who: the identity that requested it, as text.
    """

    time_ms: int
    who: str
    path: str
    with_subtree: bool
    as_of_zxid: int
    versions: int


class LastForgetRequest(NamedTuple):
    """A completed forget request (`model.forget_requests`): the zxid of its txn, its name, and its report."""

    zxid: int
    name: str
    report: bytes


def read_log_metadata(path: Path) -> LogMetadata:
    """Read the metadata of a log that may be damaged. Raises StorageError if it is unreadable."""
    env = Environment(path, (b"segments", b"meta"), shared=True, read_only=True)
    try:
        if env.is_blank:
            raise DamageError("there is nothing in this log", where=path)
        with env.view() as view:
            meta = env.databases[b"meta"]
            epochs, ensemble_id = (view.get(name, db=meta) for name in (b"epochs", b"ensemble_id"))
        return LogMetadata(
            Epochs(*(msgpack.unpackb(epochs) if epochs else (0, 0))),
            msgpack.unpackb(ensemble_id) if ensemble_id else None,
        )
    except (ValueError, TypeError) as error:
        raise DamageError(f"the log's metadata cannot be read ({error})", where=path) from error
    finally:
        env.close()
