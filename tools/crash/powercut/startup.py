"""Starts the storage on a disk image as a server would, and captures the recovered state."""

import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path
from struct import error as StructError
from typing import Any, Final

import lmdb

from tools.crash.powercut.disk import Image
from tools.crash.powercut.oracle import RecoveredState, content_of
from zkstore.errors import DamageError, StorageError, ZkStoreError
from zkstore.server.config import loading
from zkstore.server.config.config import Config
from zkstore.server.host import boot
from zkstore.storage import lmdb_probe, snapshots
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store

MEMORY: Final = Path("/dev/shm") if Path("/dev/shm").is_dir() else None
"""Where images are best written, or None. A start on a disk would spend most of its time on syncs."""

DATA: Final = "data"
"""The data directory, relative to the recorded directory."""

LOG: Final = "log-elsewhere"
"""The log's directory, if it has a separate one."""


def write_image(image: Image, root: Path) -> None:
    """Write an image to `root`, replacing its content."""
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    base = str(root)
    for path, content in image.items():
        if content is None:
            os.mkdir(f"{base}/{path}", 0o700)  # noqa: PTH102
        else:
            descriptor = os.open(f"{base}/{path}", os.O_WRONLY | os.O_CREAT, 0o600)
            os.write(descriptor, content)
            os.close(descriptor)


def open_store(root: Path, about: Mapping[str, Any]) -> Store:
    """Open the store with the options of the recorded one."""
    log = root / LOG if about.get("has_own_log_directory") else None
    return Store.open(
        root / DATA,
        log_directory=log,
        map_bytes=about.get("map_bytes", 1 << 20),
        history_bytes_max=about.get("history_bytes_max", 1 << 30),
        snapshots_kept=about.get("snapshots_kept", 3),
    )


def open_recovered(root: Path, about: Mapping[str, Any]) -> tuple[Store, Recovered]:
    """Open and recover the store. With `sets_aside`, corrupt data is quarantined, as by a member of three servers."""
    if about.get("sets_aside"):
        return boot.open_store(replace(_member_of_three(), data_dir=root / DATA))
    store = open_store(root, about)
    try:
        return store, store.recover(committed_only=bool(about.get("is_member")))
    except StorageError:
        store.close()
        raise


def start(root: Path, about: Mapping[str, Any]) -> RecoveredState:
    """Open and recover the store, return its state, and close it."""
    try:
        store, recovered = open_recovered(root, about)
        try:
            return _capture(store, recovered)
        finally:
            store.close()
    except (
        ZkStoreError,
        lmdb.Error,
        OSError,
        LookupError,
        ValueError,
        TypeError,
        AssertionError,
        StructError,
    ) as error:
        return RecoveredState(f"{type(error).__name__}: {error}")


def _capture(store: Store, recovered: Recovered) -> RecoveredState:
    log = store.log
    return RecoveredState(
        start=(log.start.zxid, log.start.crc),
        ends=tuple((segment.last_zxid, segment.crc) for segment in log.read(log.start.zxid)),
        epochs=(*log.epochs, log.enrolment),
        ensemble=log.ensemble_id,
        tree_zxid=recovered.tree.zxid,
        content=content_of(recovered.tree),
        snapshots=tuple((snapshot.zxid, _snapshot(snapshot)) for snapshot in store.snapshots.all()),
        complaints=tuple(recovered.report.warnings),
    )


@contextmanager
def without_probe() -> Iterator[None]:
    """Skip the LMDB probe, whose subprocess takes longer than the rest of a start. Batches have their own processes."""
    original = lmdb_probe.check_in_subprocess
    lmdb_probe.check_in_subprocess = lambda path: None
    try:
        yield
    finally:
        lmdb_probe.check_in_subprocess = original


@cache
def _member_of_three() -> Config:
    lines = "".join(f"server.{number}=127.0.0.{number}:2888:3888;2181\n" for number in (1, 2, 3))
    with tempfile.NamedTemporaryFile("w", suffix=".cfg") as file:
        file.write(f"dataDir=/nonexistent\n{lines}")
        file.flush()
        return loading.load(Path(file.name), {"my_id": "1"}, {})[0]


def _snapshot(snapshot: snapshots.Snapshot) -> int | None:
    try:
        tree, _ = snapshots.load(snapshot)
    except DamageError:
        return None
    return content_of(tree)
