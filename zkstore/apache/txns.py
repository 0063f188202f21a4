"""Decodes Apache's transaction records, as found in log entries, proposals and informs.

A body has a TxnHeader, then a record that depends on the type and may be absent. Since 3.6 a TxnDigest usually follows,
with the tree's digest after this txn. The record has no length prefix, so only its fields show where it ends.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from struct import Struct
from typing import Final, NamedTuple, Protocol

from zkstore.errors import DamageError, ProtocolError
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.record import CONTAINER_OWNER, ttl_owner
from zkstore.protocol.jute import Reader

ERROR: Final = -1
CREATE: Final = 1
DELETE: Final = 2
SET_DATA: Final = 5
SET_ACL: Final = 7
CHECK: Final = 13
MULTI: Final = 14
CREATE2: Final = 15
RECONFIG: Final = 16
CREATE_CONTAINER: Final = 19
DELETE_CONTAINER: Final = 20
CREATE_TTL: Final = 21
CREATE_SESSION: Final = -10
CLOSE_SESSION: Final = -11

_OK: Final = bytes(4)  # the record of an error txn with the code 0
OPEN_ACL_BYTES: Final = b"\0\0\0\1\0\0\0\x1f\0\0\0\5world\0\0\0\6anyone"  # one entry: all permissions, world:anyone

HEADER: Final = Struct(">qiqqi")
HEADER_BYTES: Final = HEADER.size
_DIGEST: Final = Struct(">iQ")  # version, digest
DIGEST_VERSION: Final = 2
"""The version of the digest format, with which a TxnDigest starts.

A closeSession's list of two paths also starts with a 2. It cannot be mistaken for a digest, because it is always
longer.
"""


class Header(NamedTuple):
    """Apache's TxnHeader: the session and cxid of the request, the time, and the kind of txn."""

    session_id: int
    cxid: int
    zxid: int
    time_ms: int
    kind: int


class TxnVisitor(Protocol):
    """The operations that a txn can perform. `ApacheTree` applies them, and `translation` collects them."""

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
        """Create a znode.

        `parent_cversion` is how many children the parent has ever had, including this one. The value -1 means that the
        parent's current count goes up by one.
        """

    def delete(self, zxid: int, path: bytes) -> None:
        """Delete a znode."""

    def set_data(self, zxid: int, time_ms: int, path: bytes, data: bytes | None, version: int) -> None:
        """Set a znode's data and version."""

    def set_acl(self, path: bytes, acl: tuple[Acl, ...], aversion: int) -> None:
        """Set a znode's ACL and aversion."""

    def open_session(self, session_id: int, timeout_ms: int) -> None:
        """Open a session."""

    def close_session(self, zxid: int, session_id: int, paths: Iterable[bytes] | None) -> None:
        """Close a session and delete its ephemerals. `paths` is None if the txn does not list them."""

    def refuse(self, code: int) -> None:
        """Record that a request failed with this code."""


def header_of(body: bytes) -> Header:
    """Decode the header of a log entry. Raises DamageError if the body is too short."""
    if len(body) < HEADER_BYTES:
        raise DamageError(f"an entry of {len(body)} bytes is shorter than its header")
    return tuple.__new__(Header, HEADER.unpack_from(body))  # faster than the constructor


def apply(tree: TxnVisitor, header: Header, body: bytes) -> int | None:
    """Decode a txn and perform its operations on `tree`. Return its digest, if it has one.

    Raises DamageError for an unknown type, and ProtocolError for a truncated record.
    """
    reader = Reader(body, HEADER_BYTES)
    step = _STEPS.get(header.kind)
    if step is None:
        raise DamageError(f"a txn of type {header.kind} is not known; a newer ZooKeeper may have written it")
    step(tree, header, reader)
    if reader.remaining == _DIGEST.size:
        version, digest = _DIGEST.unpack_from(body, reader.offset)
        return int(digest) if version == DIGEST_VERSION else None
    return None


def multi_parts(reader: Reader) -> tuple[tuple[int, bytes], ...]:
    """Read the type and the record of each operation in a multi.

    Apache applies a failed multi by turning the operations before the failure into errors, in place. A member that logs
    it at that moment writes the new type, the new record, or both. Such an operation gets the code 0, as in the reply.
    """
    parts = reader.vector(lambda each: (each.int32(), each.buffer() or b"")) or ()
    if all(kind != ERROR for kind, _ in parts):
        return parts
    return tuple([(ERROR, _OK) if _is_rewritten(*part) else part for part in parts])


def _is_rewritten(kind: int, content: bytes) -> bool:
    """Return whether only the type or only the record of an operation was turned into an error; see `multi_parts`."""
    return len(content) > len(_OK) if kind == ERROR else content == _OK


def failed_codes(body: bytes) -> tuple[int, ...]:
    """Return the error code of each operation in a failed multi, as its client gets them, or () for other txns."""
    parts = multi_parts(Reader(body, HEADER_BYTES)) if header_of(body).kind == MULTI else ()
    codes = tuple([Reader(content).int32() if kind == ERROR else 0 for kind, content in parts])
    return codes if any(kind == ERROR for kind, _ in parts) else ()


def is_same_txn(one: bytes, other: bytes) -> bool:
    """Return whether two bodies are copies of one txn. Copies of a failed multi can differ (see `multi_parts`)."""
    if one == other:
        return True
    try:
        if header_of(one) != header_of(other):
            return False
        codes = failed_codes(one)
        return bool(codes) and codes == failed_codes(other)
    except ProtocolError:
        return False


# --- by type --------------------------------------------------------------------------------------


def _create(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    path = _path(reader)
    data = reader.buffer()
    acl = _acl(reader)
    owner = header.session_id if reader.boolean() else 0
    parent_cversion = reader.int32() if reader.remaining else -1  # absent before 3.4
    tree.create(header.zxid, header.time_ms, path, data, acl, owner, parent_cversion)


def _create_container(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    path = _path(reader)
    data = reader.buffer()
    acl = _acl(reader)
    tree.create(header.zxid, header.time_ms, path, data, acl, CONTAINER_OWNER, reader.int32())


def _create_ttl(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    path = _path(reader)
    data = reader.buffer()
    acl = _acl(reader)
    parent_cversion = reader.int32()
    ttl_ms = reader.int64()
    tree.create(header.zxid, header.time_ms, path, data, acl, ttl_owner(ttl_ms), parent_cversion)


def _delete(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    tree.delete(header.zxid, _path(reader))


def _set_data(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    path = _path(reader)
    data = reader.buffer()
    tree.set_data(header.zxid, header.time_ms, path, data, reader.int32())


def _set_acl(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    path = _path(reader)
    acl = _acl(reader)
    tree.set_acl(path, acl, reader.int32())


def _check(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    """Skip the path and the version, because a check changes nothing."""
    _path(reader)
    reader.int32()


def _error(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    tree.refuse(reader.int32())


def _multi(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    """Perform all operations of a multi, or none if one of them failed."""
    parts = multi_parts(reader)
    if codes := [Reader(content).int32() for kind, content in parts if kind == ERROR]:
        tree.refuse(next(filter(None, codes), 0))
        return
    for kind, content in parts:
        step = _ELEMENTS.get(kind)
        if step is None:
            raise DamageError(
                f"an element of type {kind} in a multi is not known; a newer ZooKeeper may have written it"
            )
        step(tree, header._replace(kind=kind), Reader(content))


def _create_session(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    tree.open_session(header.session_id, reader.int32())


def _close_session(tree: TxnVisitor, header: Header, reader: Reader) -> None:
    """Close a session.

    The txn lists no ephemerals before 3.6, or if `closeSessionTxn.enabled` is false. A digest may follow, with or
    without the list.
    """
    paths = None
    if reader.remaining and not _is_digest(reader):
        paths = [path for path in reader.vector(Reader.buffer) or () if path is not None]
    tree.close_session(header.zxid, header.session_id, paths)


_ELEMENTS: Final[dict[int, Callable[[TxnVisitor, Header, Reader], None]]] = {
    CREATE: _create,
    CREATE2: _create,
    CREATE_CONTAINER: _create_container,
    CREATE_TTL: _create_ttl,
    DELETE: _delete,
    DELETE_CONTAINER: _delete,
    SET_DATA: _set_data,
    SET_ACL: _set_acl,
    CHECK: _check,
}

_STEPS: Final = {
    **_ELEMENTS,
    ERROR: _error,
    MULTI: _multi,
    RECONFIG: _set_data,
    CREATE_SESSION: _create_session,
    CLOSE_SESSION: _close_session,
}

LOGGED_KINDS: Final = frozenset(_STEPS.keys() - {CHECK})
"""The types that Apache reads from a log. Before 3.9.3, it could log a check outside a multi, but not read it."""


# --- fields ---------------------------------------------------------------------------------------


def _is_digest(reader: Reader) -> bool:
    return reader.remaining == _DIGEST.size and _DIGEST.unpack_from(reader.data, reader.offset)[0] == DIGEST_VERSION


def _path(reader: Reader) -> bytes:
    path = reader.buffer() or b""
    return b"" if path == b"/" else path


def _acl(reader: Reader) -> tuple[Acl, ...]:
    end = reader.offset + len(OPEN_ACL_BYTES)
    if reader.data[reader.offset : end] == OPEN_ACL_BYTES:
        reader.offset = end
        return OPEN_ACL
    return acl_of(reader.vector(lambda each: (each.int32(), each.buffer(), each.buffer())))


def acl_of(entries: tuple[tuple[int, bytes | None, bytes | None], ...] | None) -> tuple[Acl, ...]:
    """Convert an ACL from Apache's files. Null means the open ACL."""
    if entries is None:
        return OPEN_ACL
    acl = tuple([Acl(perms, java_text(scheme), java_text(id_)) for perms, scheme, id_ in entries])
    return OPEN_ACL if acl == OPEN_ACL else acl


def java_text(raw: bytes | None) -> str:
    """Decode a string from Apache's files, where a character above U+FFFF may be two three-byte surrogates."""
    if raw is None:
        return ""
    for errors in ("strict", "surrogatepass", "replace"):
        with suppress(UnicodeDecodeError):
            # The round trip through UTF-16 joins each pair of surrogates into one character.
            return raw.decode("utf-8", errors).encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")
    raise AssertionError("replacing cannot fail")
