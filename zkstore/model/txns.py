"""Txns: the entries of the log, which are replicated to learners and are the only way to change the tree.

A txn describes an outcome that has already been validated, so applying it cannot fail. It does not contain its zxid,
which follows from its position in a segment. Every txn starts with the same four fields:

    kind        one of the constants below; they are stored in logs, so numbers are never reused
    session_id  the requesting session, or 0 for the server's own txns
    cxid        the client's request number, for readers of the log
    time_ms     the leader's clock, in milliseconds since 1970-01-01 UTC

Txns are NamedTuples, because msgpack writes those as arrays without conversion.
"""

from typing import Final, NamedTuple

from zkstore.model.paths import CONFIG

CREATE_SESSION: Final = 1
CLOSE_SESSION: Final = 2
CREATE: Final = 3
DELETE: Final = 4
SET_DATA: Final = 5
SET_ACL: Final = 6
MULTI: Final = 7
ERROR: Final = 8
RECONFIG: Final = 9
CREATE_OVERFLOWING: Final = 10
"""A create that changes the sign of its parent's sequence counter: from 2147483647 to -2147483648, or from -1 to 0.

`protocol.versions` defines when this kind may be written.
"""

type AclEntries = tuple[tuple[int, str, str], ...]


class CreateSessionTxn(NamedTuple):
    """Opens a session, with its negotiated timeout and the 16-byte password that its client reconnects with."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    timeout_ms: int
    password: bytes


class CloseSessionTxn(NamedTuple):
    """Closes or expires a session, and deletes its ephemeral znodes in the order of `paths`."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    paths: tuple[bytes, ...]


class CreateTxn(NamedTuple):
    """Creates a znode under its final name. `acl` is None for the open ACL.

    `owner` is 0, an ephemeral's session id, or the value that marks a container or a TTL znode (see `record`).
    `kind` is CREATE or CREATE_OVERFLOWING.
    """

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    path: bytes
    data: bytes | None
    acl: AclEntries | None
    owner: int


class DeleteTxn(NamedTuple):
    """Deletes a childless znode."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    path: bytes


class SetDataTxn(NamedTuple):
    """Sets a znode's data. `version` is the resulting version."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    path: bytes
    data: bytes | None
    version: int


class SetAclTxn(NamedTuple):
    """Sets a znode's ACL. `aversion` is the resulting ACL version."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    path: bytes
    acl: AclEntries
    aversion: int


class MultiTxn(NamedTuple):
    """Several changes that share one zxid and time, in order. A multi's check operations are not logged."""

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    changes: tuple[Change, ...]


class ErrorTxn(NamedTuple):
    """A write that failed with `code`. It changes nothing, but consumes a zxid, which its reply carries.

    With code 0, it is a no-op. A leader proposes one in a session's name when that session is resumed.
    """

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    code: int


class ReconfigTxn(NamedTuple):
    """Changes the membership. `data` goes to /zookeeper/config, and the membership's version is this txn's zxid.

    This txn has a segment to itself, because every later txn also needs a quorum of the new members.
    """

    kind: int
    session_id: int
    cxid: int
    time_ms: int
    data: bytes


type Change = CreateTxn | DeleteTxn | SetDataTxn | SetAclTxn
type Txn = CreateSessionTxn | CloseSessionTxn | Change | MultiTxn | ErrorTxn | ReconfigTxn

RECORDS: Final[dict[int, type[Txn]]] = {
    CREATE_SESSION: CreateSessionTxn,
    CLOSE_SESSION: CloseSessionTxn,
    CREATE: CreateTxn,
    DELETE: DeleteTxn,
    SET_DATA: SetDataTxn,
    SET_ACL: SetAclTxn,
    MULTI: MultiTxn,
    ERROR: ErrorTxn,
    RECONFIG: ReconfigTxn,
    CREATE_OVERFLOWING: CreateTxn,
}


def parts_of(txn: Txn) -> tuple[Txn, ...]:
    """Return the changes of a multi in order, or any other txn on its own."""
    return txn.changes if isinstance(txn, MultiTxn) else (txn,)


def paths_of(txn: Txn) -> tuple[bytes, ...]:
    """Return the paths that a txn creates, changes or deletes, in order and without their parents."""
    if isinstance(txn, MultiTxn):
        return tuple(part.path for part in txn.changes)
    if isinstance(txn, CloseSessionTxn):
        return txn.paths
    if isinstance(txn, ReconfigTxn):
        return (CONFIG,)
    if isinstance(txn, CreateSessionTxn | ErrorTxn):
        return ()
    return (txn.path,)
