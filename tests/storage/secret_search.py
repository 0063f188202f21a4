"""Stores a secret, and searches files for what is left of it."""

from contextlib import suppress
from pathlib import Path

from tests.storage.histories import History, create, open_session, set_data
from tests.storage.live_files import files_below
from zkstore.model.txns import Txn
from zkstore.offline.inspection.checking import check, verify
from zkstore.offline.inspection.source import open_source
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.store import Store

SECRET = b"hunter2!"
LONG_SECRET = bytes(range(1, 251)) * 40
PATH = b"/app/db"


def make(root: Path, *steps: Txn | str) -> History:
    """Make a cleanly closed store with one segment per txn.

    The steps "checkpoint" and "snapshot" write one, and "drop" purges the log before the oldest snapshot.
    """
    history, store = History(), Store.open(root)
    store.recover()
    for step in steps:
        if step == "drop":
            store.log.drop_before(store.snapshots.all()[0].zxid, at_most=1000)
        elif isinstance(step, str):
            history.checkpoint(store)
            if step == "snapshot":
                store.take_snapshot()
        else:
            store.append([history.add(step)])
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    return history


def usual(root: Path) -> History:
    """Make a store with a secret that is in a snapshot and was overwritten later, followed by other txns."""
    return make(
        root,
        open_session(),
        create(b"/app", b""),
        create(PATH, b"first"),
        set_data(PATH, SECRET, 1),
        "snapshot",
        set_data(PATH, LONG_SECRET, 2),
        create(b"/other", SECRET[::-1]),
        "snapshot",
        set_data(PATH, b"clean", 3),
        create(b"/more", b"more"),
        "snapshot",
        create(b"/end", b"end"),
    )


def holding(root: Path, secret: bytes) -> list[str]:
    """Return the files that hold any part of the secret, however pages and sectors have split it."""
    parts = [secret[at : at + 8] for at in range(0, len(secret) - 7, 100)]
    found = []
    for file in files_below(root):
        with suppress(FileNotFoundError):  # A running server creates and removes small files.
            content = file.read_bytes()
            if any(part in content for part in parts):
                found.append(str(file.relative_to(root)))
    return found


def findings(root: Path) -> list[str]:
    """Return the findings of both kinds of check."""
    found = [finding.message for finding in verify(root).findings]
    with open_source(root) as source:
        return found + check(source, lambda _: None).findings
