"""A leader whose files the checks can read."""

from tests.storage.histories import SESSION, open_session
from tests.storage.histories import History as Leader
from zkstore.model.txns import CREATE, CreateTxn, Txn

BEGAN_MS = 1_700_000_000_000.0


def make(path: bytes, xid: int = 0) -> Txn:
    return CreateTxn(CREATE, SESSION if xid else 0, xid, int(BEGAN_MS), path, b"", None, 0)


def leader() -> Leader:
    made = Leader()
    made.add(open_session())
    for number in range(5):
        made.add(make(b"/%d" % number))
    return made
