"""Translates the txn in an Apache leader's PROPOSAL or INFORM into a zkstore txn, for the log and `model.apply`."""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from zkstore.apache import txns as apache_txns
from zkstore.apache.conversion import password_of
from zkstore.apache.tree import ApacheTree
from zkstore.apache.txns import Header
from zkstore.errors import DamageError, PeerMessageError
from zkstore.model import txns
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.integers import INT32, unpack_int32
from zkstore.model.paths import ROOT
from zkstore.model.stat import COUNTER_MAX

_SET_END: Final = Struct(">iiQ")
"""The end of a setData: the znode's version, the digest's version and the digest."""


class Translated(NamedTuple):
    """A translated txn with its header fields.

    Attributes:
        txn: The txn in zkstore's form.
        digest: Apache's digest of the tree after it, or None if the leader sends none.
        lists_paths: False for a closeSession that does not list its ephemerals. `SessionEphemerals` finds them.
    """

    zxid: int
    session_id: int
    cxid: int
    txn: txns.Txn
    digest: int | None
    lists_paths: bool = True


def translate(body: bytes) -> Translated:
    """Translate the payload of a PROPOSAL or INFORM. Raises ProtocolError if it is malformed or unknown."""
    return _plain_set(body) or _translate(body)


def _plain_set(body: bytes) -> Translated | None:
    """Translate the most common txn, a setData with a digest, on a fast path. Return None for any other."""
    size = len(body)
    path_at = apache_txns.HEADER_BYTES + INT32.size
    if size < path_at:
        return None

    session_id, cxid, zxid, time_ms, kind = apache_txns.HEADER.unpack_from(body)
    path_end = path_at + unpack_int32(body, apache_txns.HEADER_BYTES)[0]
    # The path must be longer than the root's, and leave room for the data's length.
    if kind != apache_txns.SET_DATA or not path_at + 1 < path_end <= size - INT32.size:
        return None

    data_at = path_end + INT32.size
    end = data_at + unpack_int32(body, path_end)[0]
    if end < data_at or end + _SET_END.size != size:
        return None

    version, digest_version, digest = _SET_END.unpack_from(body, end)
    if digest_version != apache_txns.DIGEST_VERSION:
        return None
    txn = txns.SetDataTxn(txns.SET_DATA, session_id, cxid, time_ms, body[path_at:path_end], body[data_at:end], version)
    return Translated(zxid, session_id, cxid, txn, digest)


def _translate(body: bytes) -> Translated:
    try:
        header = apache_txns.header_of(body)
        if header.kind == apache_txns.CHECK:
            raise PeerMessageError(f"txn {header.zxid:#x} is a check outside of a multi, which no ZooKeeper can read")
        collected = _Collector(header)
        digest = apache_txns.apply(collected, header, body)
    except DamageError as error:
        raise _undecodable(error) from error

    session_id, cxid, zxid, time_ms, kind = header
    txn: txns.Txn
    if collected.whole is not None:
        txn = collected.whole
    elif kind == apache_txns.MULTI:
        txn = txns.MultiTxn(txns.MULTI, session_id, cxid, time_ms, tuple(collected.changes))
    else:
        (txn,) = collected.changes
    return Translated(zxid, session_id, cxid, txn, digest, collected.lists_paths)


def replay(tree: ApacheTree, zxid: int, body: bytes) -> int:
    """Apply a txn to an Apache tree that is at `zxid`, unless the txn is not newer. Return the resulting zxid.

    Raises ProtocolError as `translate` does.
    """
    try:
        header = apache_txns.header_of(body)
        if header.zxid > zxid:
            apache_txns.apply(tree, header, body)
        return max(header.zxid, zxid)
    except DamageError as error:
        raise _undecodable(error) from error


def _undecodable(error: DamageError) -> PeerMessageError:
    return PeerMessageError(f"the leader's txn cannot be decoded: {error}")


class _Collector:
    """A `TxnVisitor` that collects the effects of an Apache txn in zkstore's form.

    Attributes:
        changes: The changes to znodes, in order.
        whole: The txn, if it is a session or error txn instead.
    """

    def __init__(self, header: Header) -> None:
        self.changes: list[txns.Change] = []
        self.whole: txns.CreateSessionTxn | txns.CloseSessionTxn | txns.ErrorTxn | None = None
        self.lists_paths = True
        self._session_id, self._cxid, _, self._time_ms, _ = header

    def create(
        self,
        zxid: int,
        time_ms: int,
        path: bytes,
        data: bytes | None,
        acl: tuple[Acl, ...],
        owner: int,
        parent_cversion: int,
    ) -> None:
        # A cversion of 0 or -2**31 after a create means that the parent's sequence counter has overflowed.
        kind = txns.CREATE if parent_cversion & COUNTER_MAX else txns.CREATE_OVERFLOWING
        entries = None if acl is OPEN_ACL else acl
        self.changes.append(txns.CreateTxn(kind, self._session_id, self._cxid, time_ms, path, data, entries, owner))

    def delete(self, zxid: int, path: bytes) -> None:
        self.changes.append(txns.DeleteTxn(txns.DELETE, self._session_id, self._cxid, self._time_ms, path or ROOT))

    def set_data(self, zxid: int, time_ms: int, path: bytes, data: bytes | None, version: int) -> None:
        self.changes.append(
            txns.SetDataTxn(txns.SET_DATA, self._session_id, self._cxid, time_ms, path or ROOT, data, version)
        )

    def set_acl(self, path: bytes, acl: tuple[Acl, ...], aversion: int) -> None:
        self.changes.append(
            txns.SetAclTxn(txns.SET_ACL, self._session_id, self._cxid, self._time_ms, path or ROOT, acl, aversion)
        )

    def open_session(self, session_id: int, timeout_ms: int) -> None:
        password = password_of(session_id)
        self.whole = txns.CreateSessionTxn(
            txns.CREATE_SESSION, session_id, self._cxid, self._time_ms, timeout_ms, password
        )

    def close_session(self, zxid: int, session_id: int, paths: Iterable[bytes] | None) -> None:
        self.lists_paths = paths is not None
        self.whole = txns.CloseSessionTxn(txns.CLOSE_SESSION, session_id, self._cxid, self._time_ms, tuple(paths or ()))

    def refuse(self, code: int) -> None:
        self.whole = txns.ErrorTxn(txns.ERROR, self._session_id, self._cxid, self._time_ms, code)
