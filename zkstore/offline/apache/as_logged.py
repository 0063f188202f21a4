"""Describes a txn as Apache has logged it, in zkTxnLogToolkit's words.

The translation into a zkstore txn keeps only the changes. It drops the checks of a multi, for example.
"""

from typing import Any, Final

from zkstore.apache import txns
from zkstore.apache.translation import translate
from zkstore.model.txns import ErrorTxn, MultiTxn, Txn
from zkstore.offline.inspection.txn_listing import TXN_TYPE_NAMES, fields_of
from zkstore.protocol.jute import Reader

_NAMES: Final = {
    txns.CREATE2: "create2",
    txns.CREATE_CONTAINER: "createContainer",
    txns.CREATE_TTL: "createTTL",
    txns.DELETE_CONTAINER: "deleteContainer",
    txns.RECONFIG: "reconfig",
}


def describe(body: bytes, txn: Txn) -> dict[str, Any] | None:
    """Return the type and fields of `body`, or None if its translation `txn` says the same. Raises ProtocolError."""
    header = txns.header_of(body)
    if header.kind != txns.MULTI:
        return _named(header.kind, txn) if header.kind in _NAMES else None
    changes = iter(txn.changes if isinstance(txn, MultiTxn) else ())
    parts = []
    for kind, content in txns.multi_parts(Reader(body, txns.HEADER_BYTES)):
        if kind == txns.CHECK:
            reader = Reader(content)
            parts.append({"type": "check", "path": reader.buffer() or b"", "version": reader.int32()})
        else:
            # A failed multi has no translated changes, so each operation is translated as a txn of its own.
            part = next(changes, None) or translate(txns.HEADER.pack(*header._replace(kind=kind)) + content).txn
            parts.append(_named(kind, part))
    if isinstance(txn, ErrorTxn):
        return {"type": "multi", "changes": [], "code": txn.code, "failed": parts}
    return {"type": "multi", "changes": parts}


def _named(kind: int, txn: Txn) -> dict[str, Any]:
    return {"type": _NAMES.get(kind, TXN_TYPE_NAMES[txn.kind]), **fields_of(txn)}
