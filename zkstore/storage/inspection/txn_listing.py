"""Lists the txns that concern a path or a session, and extracts their fields for display."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgpack

from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.txns import (
    CLOSE_SESSION,
    CREATE,
    CREATE_OVERFLOWING,
    CREATE_SESSION,
    DELETE,
    ERROR,
    MULTI,
    RECONFIG,
    SET_ACL,
    SET_DATA,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    SetAclTxn,
    SetDataTxn,
    Txn,
    paths_of,
)
from zkstore.storage.inspection.origins import OriginNotes
from zkstore.storage.inspection.source import Source
from zkstore.storage.inspection.tree_usage import ProgressCounter

TXN_TYPE_NAMES: Final = {
    CREATE_SESSION: "createSession",
    CLOSE_SESSION: "closeSession",
    CREATE: "create",
    DELETE: "delete",
    SET_DATA: "setData",
    SET_ACL: "setACL",
    MULTI: "multi",
    ERROR: "error",
    RECONFIG: "reconfig",
    CREATE_OVERFLOWING: "create",
}

_PROGRESS_INTERVAL: Final = 4096


def list_txns(
    source: Source,
    after_zxid: int,
    up_to_zxid: int,
    *,
    path: bytes | None = None,
    session_id: int | None = None,
    origins: OriginNotes | None = None,
    progress: ProgressCounter,
) -> Iterator[tuple[int, Txn]]:
    """Yield the txns after `after_zxid`, filtered by the subtree `path` and by `session_id`.

    `origins` must be as of `after_zxid`, and is updated along the way.
    """
    containing = None
    below = None if path is None else path + b"/" if path != ROOT else ROOT
    if below is not None and not (CONFIG + b"/").startswith(below):  # A reconfig txn does not contain its znode's path.
        containing = path
    elif session_id is not None:
        containing = msgpack.packb(session_id)
    count = 0
    for zxid, txn in source.txns(after_zxid, up_to_zxid, containing=containing, origins=origins):
        count += 1
        if count == _PROGRESS_INTERVAL:
            progress(count)
            count = 0
        if session_id is not None and txn.session_id != session_id:
            continue
        if below is None or any(each == path or each.startswith(below) for each in paths_of(txn)):
            yield zxid, txn


def ending_of(txn: CloseSessionTxn) -> str:
    """Return "closed" if the client asked for it, or else "expired". Only a client's request has a number."""
    return "closed" if txn.cxid else "expired"


def fields_of(txn: Txn) -> dict[str, Any]:
    """Return a txn's fields, except for its session and time. Paths and data stay bytes."""
    if isinstance(txn, CreateTxn):
        return {"path": txn.path, "data": txn.data, "acl": txn.acl, "owner": txn.owner}
    if isinstance(txn, SetDataTxn):
        return {"path": txn.path, "data": txn.data, "version": txn.version}
    if isinstance(txn, DeleteTxn):
        return {"path": txn.path}
    if isinstance(txn, SetAclTxn):
        return {"path": txn.path, "acl": txn.acl, "version": txn.aversion}
    if isinstance(txn, MultiTxn):
        return {"changes": [{"type": TXN_TYPE_NAMES[part.kind], **fields_of(part)} for part in txn.changes]}
    if isinstance(txn, CreateSessionTxn):
        return {"timeout_ms": txn.timeout_ms}
    if isinstance(txn, CloseSessionTxn):
        return {"paths": list(txn.paths), "ending": ending_of(txn)}
    if isinstance(txn, ErrorTxn):
        return {"code": txn.code}
    return {"path": CONFIG, "data": txn.data}
