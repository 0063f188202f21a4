"""Lists the txns that concern a path or a session, and extracts their fields for display."""

from collections.abc import Iterator
from typing import Any, Final

import msgpack

from zkstore.model import txns
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import CONFIG, ROOT
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.tree_usage import ProgressCounter

TXN_TYPE_NAMES: Final = {
    txns.CREATE_SESSION: "createSession",
    txns.CLOSE_SESSION: "closeSession",
    txns.CREATE: "create",
    txns.DELETE: "delete",
    txns.SET_DATA: "setData",
    txns.SET_ACL: "setACL",
    txns.MULTI: "multi",
    txns.ERROR: "error",
    txns.RECONFIG: "reconfig",
    txns.CREATE_OVERFLOWING: "create",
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
) -> Iterator[tuple[int, txns.Txn]]:
    """Yield the txns after `after_zxid`, filtered by the subtree `path` and by `session_id`.

    `origins` must already have read the log up to `after_zxid`, and is updated along the way.
    """
    containing = None  # bytes that each relevant segment has, so that the others need not be decoded
    below = None
    if path is not None:
        below = ROOT if path == ROOT else path + b"/"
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
        if below is None or any(each == path or each.startswith(below) for each in txns.paths_of(txn)):
            yield zxid, txn


def ending_of(txn: txns.CloseSessionTxn) -> str:
    """Return "closed" if the client asked for it, or else "expired". Only a client's request has a cxid."""
    return "closed" if txn.cxid else "expired"


def acl_set_by(txn: txns.CreateTxn | txns.SetAclTxn) -> tuple[Acl, ...]:
    """Return the ACL that a txn gives its znode. The log has plain tuples, or None for the open ACL."""
    return OPEN_ACL if txn.acl is None else tuple(map(Acl._make, txn.acl))


def fields_of(txn: txns.Txn) -> dict[str, Any]:
    """Return a txn's fields, except for its session and time. Paths and data stay bytes."""
    if isinstance(txn, txns.CreateTxn):
        return {"path": txn.path, "data": txn.data, "acl": txn.acl, "owner": txn.owner}
    if isinstance(txn, txns.SetDataTxn):
        return {"path": txn.path, "data": txn.data, "version": txn.version}
    if isinstance(txn, txns.DeleteTxn):
        return {"path": txn.path}
    if isinstance(txn, txns.SetAclTxn):
        return {"path": txn.path, "acl": txn.acl, "version": txn.aversion}
    if isinstance(txn, txns.MultiTxn):
        return {"changes": [{"type": TXN_TYPE_NAMES[part.kind], **fields_of(part)} for part in txn.changes]}
    if isinstance(txn, txns.CreateSessionTxn):
        return {"timeout_ms": txn.timeout_ms}
    if isinstance(txn, txns.CloseSessionTxn):
        return {"paths": list(txn.paths), "ending": ending_of(txn)}
    if isinstance(txn, txns.ErrorTxn):
        return {"code": txn.code}
    return {"path": CONFIG, "data": txn.data}
