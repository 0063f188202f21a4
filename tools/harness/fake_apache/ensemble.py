"""A fake Apache ensemble, which turns requests into txns and can change its leader."""

from collections.abc import Callable
from typing import Final, NamedTuple

from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, copy_tree
from zkstore.apache import txns
from zkstore.apache.tree import RawStat, split
from zkstore.errors import (
    BadArgumentsError,
    BadVersionError,
    MarshallingError,
    NoAuthError,
    NoChildrenForEphemeralsError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    RequestError,
    SessionExpiredError,
    SessionMovedError,
)
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import EPHEMERAL_MODES, CreateMode, Opcode
from zkstore.protocol.records import (
    CheckVersionRequest,
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    Operation,
    SetAclRequest,
    SetDataRequest,
)

MEMBERS: Final = b"\n".join(
    [*(b"server.%d=127.0.0.%d:1:2:participant" % (number, number) for number in (1, 2, 3)), b"version=0"]
)

Request = Operation | SetAclRequest

_RECORDS: Final[dict[int, Callable[[Reader], Request]]] = {
    Opcode.CREATE: CreateRequest.decode,
    Opcode.CREATE2: CreateRequest.decode,
    Opcode.CREATE_CONTAINER: CreateRequest.decode,
    Opcode.CREATE_TTL: CreateTtlRequest.decode,
    Opcode.DELETE: DeleteRequest.decode,
    Opcode.SET_DATA: SetDataRequest.decode,
    Opcode.SET_ACL: SetAclRequest.decode,
}
_SEQUENTIAL: Final = (CreateMode.PERSISTENT_SEQUENTIAL, CreateMode.EPHEMERAL_SEQUENTIAL, CreateMode.TTL_SEQUENTIAL)


class Requester(NamedTuple):
    """A request's session, and the identities that its client has authenticated as."""

    session_id: int
    identities: tuple[Identity, ...]


class Ensemble(Server):
    """The ensemble's committed state, and the leader of the current `epoch`.

    Attributes:
        owners: the connection that owns each session, as far as the current leader knows.
        members: the membership, as in the leader's configuration files.
        learners: the server ids with which learners have connected.
    """

    def __init__(self, seed: int = 0, *, lists_ephemerals: bool = True) -> None:
        super().__init__(seed, lists_ephemerals=lists_ephemerals)
        self.epoch = 1
        self.members = MEMBERS
        self.learners: list[int] = []
        self.owners: dict[int, object] = {}
        key = self.trees[0].acl_key(acls.READ_ACL)
        config = formats.buffer(MEMBERS) + formats.i64(key) + formats.stat()
        self.trees[0].load(b"/zookeeper/config", config)

    def elect(self, lost: int = 0) -> None:
        """Elect a new leader, which lacks the last `lost` txns because they had not reached a quorum."""
        if lost:
            del self.bodies[-lost:], self.trees[-lost:]
        self.epoch += 1
        self.owners = {}

    def expire(self, session_id: int) -> None:
        """Expire a session."""
        self.append(formats.CLOSE_SESSION, self.closing(session_id), session_id, cxid=0)

    def submit(
        self,
        connection: object,
        session_id: int,
        cxid: int,
        opcode: int,
        body: bytes,
        identities: tuple[tuple[str, str], ...] | None,
    ) -> None:
        """Turn a request from `connection` into a txn. A failed request becomes an error txn."""
        try:
            if opcode == Opcode.CREATE_SESSION:
                kind, record = formats.CREATE_SESSION, body
                self.owners[session_id] = connection
            else:
                if session_id not in self.trees[-1].sessions:
                    raise SessionExpiredError
                if self.owners.setdefault(session_id, connection) is not connection:
                    raise SessionMovedError
                if opcode == Opcode.CLOSE_SESSION:
                    kind, record = formats.CLOSE_SESSION, self.closing(session_id)
                elif identities is None:
                    raise MarshallingError
                else:
                    requester = Requester(session_id, tuple(Identity(*each) for each in identities))
                    kind, record = self._write(requester, opcode, Reader(body))
        except RequestError as error:
            kind, record = formats.ERROR, formats.i32(error.code)
        self.append(kind, record, session_id, cxid)

    def _write(self, requester: Requester, opcode: int, reader: Reader) -> tuple[int, bytes]:
        if opcode != Opcode.MULTI:
            return self._part(requester, opcode, _RECORDS[opcode](reader))
        parts: list[tuple[int, bytes]] = []
        has_failed = False
        self.trees.append(copy_tree(self.trees[-1]))  # each operation sees the effects of the earlier ones
        for op in MultiRequest.decode(reader).ops:
            if has_failed:
                parts.append((formats.ERROR, formats.i32(-2)))
                continue
            try:
                part = self._part(requester, op.opcode, op.request)
            except RequestError as error:
                part, has_failed = (formats.ERROR, formats.i32(error.code)), True
            else:
                bare = formats.body(self.zxid + 1, *part, session_id=requester.session_id)
                txns.apply(self.trees[-1], txns.header_of(bare), bare)
            parts.append(part)
        self.trees.pop()
        return formats.MULTI, formats.multi(*parts)

    def _part(self, requester: Requester, opcode: int, request: Request) -> tuple[int, bytes]:
        """Return the type and record of one operation's txn. Raise RequestError if it fails."""
        path = (request.path or b"").decode()
        if isinstance(request, CreateRequest | CreateTtlRequest):
            return self._created(requester, opcode, request, path)
        stat = self._stat_of(path)
        if isinstance(request, CheckVersionRequest):
            _demand(request.version, stat.version)
            return formats.CHECK, formats.check(path, request.version)
        if isinstance(request, DeleteRequest):
            if path == "/":
                raise BadArgumentsError
            self._allow(acls.DELETE, requester, path.rpartition("/")[0])
            _demand(request.version, stat.version)
            if any(other.startswith(path.encode() + b"/") for other in self.trees[-1].nodes):
                raise NotEmptyError
            return formats.DELETE, formats.delete(path)
        if isinstance(request, SetDataRequest):
            self._allow(acls.WRITE, requester, path)
            _demand(request.version, stat.version)
            return formats.SET_DATA, formats.set_data(path, request.data, stat.version + 1)
        assert isinstance(request, SetAclRequest)
        self._allow(acls.ADMIN, requester, path)
        _demand(request.version, stat.aversion)
        return formats.SET_ACL, formats.set_acl(path, acls.fix_up(request.acl, requester.identities), stat.aversion + 1)

    def _created(
        self, requester: Requester, opcode: int, request: CreateRequest | CreateTtlRequest, path: str
    ) -> tuple[int, bytes]:
        parent = path.rpartition("/")[0]
        above = self._stat_of(parent)
        self._allow(acls.CREATE, requester, parent)
        if request.flags in _SEQUENTIAL:
            path += f"{above.created:010d}"
        if path.encode() in self.trees[-1].nodes:
            raise NodeExistsError
        if above.owner in self.trees[-1].sessions:
            raise NoChildrenForEphemeralsError
        common = path, request.data, acls.fix_up(request.acl, requester.identities), above.created + 1
        if isinstance(request, CreateTtlRequest):
            return formats.CREATE_TTL, formats.create_ttl(*common, request.ttl_ms)
        if request.flags == CreateMode.CONTAINER:
            return formats.CREATE_CONTAINER, formats.create_container(*common)
        return opcode, formats.create(*common, ephemeral=request.flags in EPHEMERAL_MODES)

    def _stat_of(self, path: str) -> RawStat:
        raw = self.trees[-1].nodes.get(path.rstrip("/").encode())
        if raw is None:
            raise NoNodeError
        return split(raw)[1]

    def _allow(self, perm: int, requester: Requester, path: str) -> None:
        if not acls.allows(self.trees[-1].acls[self._stat_of(path).acl_key], perm, requester.identities):
            raise NoAuthError


def _demand(asked: int, version: int) -> None:
    if asked not in (-1, version):
        raise BadVersionError
