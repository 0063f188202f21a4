"""ZooKeeper's operations as async methods, with str paths below the chroot and plain results.

They only need a session that carries them, of whatever kind; so nothing here knows of an event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from zkstore.client import arguments
from zkstore.client.chroot import Chroot
from zkstore.client.deleting import SubtreeDeletion
from zkstore.client.parents import make_parents
from zkstore.client.refusals import error_for
from zkstore.client.session import sasl_login
from zkstore.client.session.frames import Carrier, PlannedRequest
from zkstore.client.transaction import Transaction, create_operation
from zkstore.client.watch_table import EventReceiver, PathWatch, WatchTable
from zkstore.errors import (
    ConnectionLossError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    RequestError,
    UnimplementedError,
)
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.model.watches import WatchKind
from zkstore.wire import jute
from zkstore.wire.jute import Reader
from zkstore.wire.multi import Op
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import (
    AuthPacket,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    ReconfigRequest,
    RemoveWatchesRequest,
    SetAclRequest,
    SetDataRequest,
)
from zkstore.wire.responses import (
    AclResponse,
    Children2Response,
    ChildrenResponse,
    ClientInfo,
    CreatedResponse,
    DataResponse,
    NumberResponse,
    PathResponse,
    StatResponse,
    WhoAmIResponse,
)

if TYPE_CHECKING:
    from zkstore.client.history import History

T = TypeVar("T")

_MAKE_PARENTS_TRIES_MAX: Final = 50


class Operations:
    """What can be asked of an ensemble.

    Every method raises a RequestError when the server refuses (NoNodeError, BadVersionError, ...), ConnectionLossError
    when the connection broke under way, and SessionLostError once the session is gone.
    """

    def __init__(self, carrier: Carrier, chroot: Chroot, watches: WatchTable, acl: tuple[Acl, ...] = OPEN_ACL) -> None:
        self._carrier = carrier
        self._chroot = chroot
        self._watches = watches
        self._acl = acl

    @property
    def acl(self) -> tuple[Acl, ...]:
        """The ACL of new znodes for which you give none; `connect` sets it."""
        return self._acl

    def _acl_of(self, given: Sequence[Acl] | None) -> tuple[Acl, ...]:
        return arguments.acl_of(given, self._acl)

    @property
    def history(self) -> History:
        """What the ensemble tells of the past.

        facts = await client.history.facts()
        """
        from zkstore.client.history import History  # Imported here, because most clients never need msgpack.

        return History(self._carrier, self._chroot)

    # --- writes -----------------------------------------------------------------------------------

    async def create(
        self,
        path: str,
        data: bytes | None = b"",
        *,
        acl: Sequence[Acl] | None = None,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl_ms: int | None = None,
        makepath: bool = False,
    ) -> str:
        """Create a znode; return its path, which for a sequential one ends in the counter.

            path = await client.create("/jobs/job-", b"resize", sequential=True, makepath=True)

        An `ephemeral` znode ends with the session, a `container` with its last child, and one with `ttl_ms` when it
        has had no change and no child for so long. `makepath` creates missing parents, which last. If `acl` is not
        open, everybody may list those and add to them, but only its owners may delete there.
        """
        kinds = {"ephemeral": ephemeral, "sequential": sequential, "container": container}
        acl = self._acl_of(acl)
        op = create_operation(self._chroot, path, data, acl, ttl_ms=ttl_ms, **kinds)
        ask = partial(self._ask, op.opcode, op.request.encode(), path, PathResponse.decode)
        response = await (self._with_parents(ask, op, acl) if makepath else ask())
        return self._chroot.to_user(response.path or b"")

    async def _with_parents(self, create: Callable[[], Awaitable[T]], op: Op, acl: tuple[Acl, ...]) -> T:
        outside = Operations(self._carrier, Chroot(""), self._watches)  # The chroot may be missing, too.
        for _ in range(_MAKE_PARENTS_TRIES_MAX):  # Another client may delete them again.
            with suppress(NoNodeError):
                return await create()
            await make_parents(outside, (op.request.path or b"").decode(), acl)
        return await create()

    async def create_with_stat(
        self,
        path: str,
        data: bytes | None = b"",
        *,
        acl: Sequence[Acl] | None = None,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl_ms: int | None = None,
        makepath: bool = False,
    ) -> tuple[str, Stat]:
        """As `create`, with the new znode's Stat. ZooKeeper 3.4 needs a second request for it.

        path, stat = await client.create_with_stat("/jobs/job-", sequential=True)
        """
        kinds = {"ephemeral": ephemeral, "sequential": sequential, "container": container}
        acl = self._acl_of(acl)
        op = create_operation(self._chroot, path, data, acl, ttl_ms=ttl_ms, **kinds)
        is_plain, body = op.opcode == Opcode.CREATE, op.request.encode()
        ask = partial(self._ask, Opcode.CREATE2 if is_plain else op.opcode, body, path, CreatedResponse.decode)
        try:
            response = await (self._with_parents(ask, op, acl) if makepath else ask())
        except UnimplementedError:
            if not is_plain:
                raise
        else:
            return self._chroot.to_user(response.path or b""), response.stat
        created = await self.create(path, data, acl=acl, ephemeral=ephemeral, sequential=sequential, makepath=makepath)
        stat = await self.exists(created)
        if stat is None:
            raise NoNodeError(created)
        return created, stat

    async def ensure_path(self, path: str, *, container: bool = False, acl: Sequence[Acl] | None = None) -> None:
        """Create `path` and the znodes above it, the chroot included, unless they exist.

            await client.ensure_path("/services/web")

        With `container`, the server deletes those below the chroot once their last child is gone. A server without
        containers gets plain znodes.
        """
        checked = self._acl_of(acl)
        await self._make_path(path, lambda _: checked, container)

    async def _make_path(self, path: str, acl_for: Callable[[str], tuple[Acl, ...]], container: bool) -> None:
        """`acl_for` gets the server's path of each znode that is missing."""
        whole = self._chroot.to_server(path).decode()
        outside = Operations(self._carrier, Chroot(""), self._watches)
        missing = [] if whole == "/" or await outside.exists(whole) else [whole]
        while missing:
            each = missing[-1]
            is_container = container and len(each) > len(self._chroot.prefix)
            try:
                await outside.create(each, acl=acl_for(each), container=is_container)
            except NodeExistsError:
                pass
            except NoNodeError:
                missing.append(each.rpartition("/")[0])
                continue
            except UnimplementedError:
                if not is_container:
                    raise
                container = False
                continue
            except NoAuthError:
                if not await outside.exists(each):  # another client, with more rights, may have been quicker
                    raise
            missing.pop()

    async def set(self, path: str, data: bytes | None, *, version: int = -1) -> Stat:
        """Replace a znode's data, if it has `version` (-1: any).

        stat = await client.set("/settings", b"fast", version=stat.version)
        """
        request = SetDataRequest(
            self._chroot.to_server(path), arguments.data_of(data), arguments.version_of(version, path)
        )
        return (await self._ask(Opcode.SET_DATA, request.encode(), path, StatResponse.decode)).stat

    async def delete(self, path: str, *, version: int = -1, recursive: bool = False) -> None:
        """Delete a znode, if it has `version` (-1: any). It must have no children, unless `recursive` is set.

            await client.delete("/jobs", recursive=True)

        A recursive delete is not atomic: children go first, and after an error the rest stays. It takes along what
        other clients create meanwhile, and raises NotEmptyError if they never stop.
        """
        arguments.version_of(version, path)
        if recursive:
            await SubtreeDeletion(self._carrier, self._chroot, path).run(version)
        else:
            await self._ask(Opcode.DELETE, DeleteRequest(self._chroot.to_server(path), version).encode(), path, nothing)

    async def set_acl(self, path: str, acl: Sequence[Acl], *, version: int = -1) -> Stat:
        """Replace a znode's ACL, if its `aversion` is `version` (-1: any).

        await client.set_acl("/settings", OPEN_ACL)
        """
        request = SetAclRequest(
            self._chroot.to_server(path), arguments.acl_of(acl, ()), arguments.version_of(version, path)
        )
        return (await self._ask(Opcode.SET_ACL, request.encode(), path, StatResponse.decode)).stat

    def transaction(self) -> Transaction:
        """Several writes that happen together or not at all.

            await client.transaction().delete("/todo/7").create("/done/7").commit()

        With `async with`, the end of the block commits them, unless the body raises.
        """
        return Transaction(self._carrier, self._chroot, self._acl)

    # --- reads ------------------------------------------------------------------------------------

    async def get(self, path: str, *, watch: EventReceiver | None = None) -> tuple[bytes | None, Stat]:
        """A znode's data (None is null, which is not empty) and Stat. `watch` hears once of a change or deletion.

        data, stat = await client.get("/settings")
        """
        response = await self._read(Opcode.GET_DATA, path, watch, PathWatch.DATA, DataResponse.decode)
        return response.data, response.stat

    async def exists(self, path: str, *, watch: EventReceiver | None = None) -> Stat | None:
        """A znode's Stat, or None. `watch` hears once of its creation, change or deletion.

        is_paused = await client.exists("/paused") is not None
        """
        try:
            return (await self._read(Opcode.EXISTS, path, watch, PathWatch.DATA, StatResponse.decode)).stat
        except NoNodeError:
            return None

    async def children(self, path: str, *, watch: EventReceiver | None = None) -> list[str]:
        """The names of a znode's children, sorted. `watch` hears once when one comes or goes, or of its deletion.

        names = await client.children("/jobs")
        """
        return (await self.children_and_stat(path, watch=watch))[0]

    async def children_of(
        self, paths: Sequence[str], *, watch: EventReceiver | None = None
    ) -> list[list[str] | RequestError]:
        """As `children` for each of many znodes, all under way at once; what it would raise stands in the list.

        todo, done = await client.children_of(["/todo", "/done"])
        """
        if isinstance(paths, str):
            raise TypeError(f"children_of takes a list of paths; for one, call children({paths!r})")
        requests = []
        for path in paths:
            server_path = self._chroot.to_server(path)
            body = PathWatchRequest(server_path, watch is not None).encode()
            noted = self._watch_on_success(PathWatch.CHILD, server_path, watch)
            requests.append(PlannedRequest(Opcode.GET_CHILDREN, body, noted))
        listings: list[list[str] | RequestError] = []
        for path, reply in zip(paths, await self._carrier.request_all(requests), strict=True):
            error = error_for(reply.code, path, Opcode.GET_CHILDREN, self._chroot.prefix) if reply.code else None
            if error is None:
                listings.append(_names(ChildrenResponse.decode(reply.body).children))
            elif isinstance(error, RequestError):
                listings.append(error)
            else:
                raise error
        return listings

    async def children_and_stat(self, path: str, *, watch: EventReceiver | None = None) -> tuple[list[str], Stat]:
        """As `children`, with the parent's Stat.

        names, stat = await client.children_and_stat("/jobs")
        """
        response = await self._read(Opcode.GET_CHILDREN2, path, watch, PathWatch.CHILD, Children2Response.decode)
        return _names(response.children), response.stat

    async def get_acl(self, path: str) -> tuple[tuple[Acl, ...], Stat]:
        """A znode's ACL and Stat.

        acl, stat = await client.get_acl("/settings")
        """
        request = PathRequest(self._chroot.to_server(path))
        response = await self._ask(Opcode.GET_ACL, request.encode(), path, AclResponse.decode)
        acl = tuple(Acl(perms, scheme or "", identity or "") for perms, scheme, identity in response.acl or ())
        return acl, response.stat

    async def get_config(self, *, watch: EventReceiver | None = None) -> tuple[bytes | None, Stat]:
        """The ensemble's members as text, and the Stat of the znode that holds it; the chroot plays no part.

        members, stat = await client.get_config()
        """
        path = "/zookeeper/config"
        body = PathWatchRequest(path.encode(), watch is not None).encode()
        noted = self._watch_on_success(PathWatch.DATA, path.encode(), watch)
        response = await self._ask(Opcode.GET_DATA, body, path, DataResponse.decode, noted)
        return response.data, response.stat

    async def reconfigure(
        self,
        *,
        joining: str | None = None,
        leaving: str | None = None,
        members: str | None = None,
        from_version: int = -1,
    ) -> tuple[bytes | None, Stat]:
        """Change the ensemble's members; its new ones as text, and the Stat of the znode that holds them.

            await client.reconfigure(joining="server.4=zk4:2888:3888;2181", leaving="1")

        `joining` has server lines and `leaving` server numbers, with commas between them; or `members` has all server
        lines. `from_version` is the version (a zxid) that the members must have now, -1 any. Raises
        ReconfigDisabledError where the servers do not allow it, UnimplementedError from a server that stands alone.
        """
        body = ReconfigRequest(joining, leaving, members, from_version).encode()
        response = await self._ask(Opcode.RECONFIG, body, None, DataResponse.decode)
        return response.data, response.stat

    async def ephemerals(self, prefix: str = "/") -> list[str]:
        """Paths of this session's ephemeral znodes that begin with `prefix` as text, sorted.

        paths = await client.ephemerals("/workers")
        """
        request = PathRequest(self._chroot.to_server(prefix, is_beginning=True))
        response = await self._ask(Opcode.GET_EPHEMERALS, request.encode(), prefix, ChildrenResponse.decode)
        # The server compares text: below the chroot /app it finds those of /apple, too.
        return sorted(self._chroot.to_user(path) for path in response.children if self._chroot.holds(path))

    async def descendant_count(self, path: str) -> int:
        """How many znodes are below `path`, at any depth; not those below a znode that you may not read.

        count = await client.descendant_count("/jobs")
        """
        request = PathRequest(self._chroot.to_server(path))
        response = await self._ask(Opcode.GET_ALL_CHILDREN_NUMBER, request.encode(), path, NumberResponse.decode)
        return response.number

    async def sync(self, path: str = "/") -> None:
        """Wait until the server has all that was committed before; later reads of this client show it.

        await client.sync()
        data, stat = await client.get("/settings")
        """
        request = PathRequest(self._chroot.to_server(path))
        await self._ask(Opcode.SYNC, request.encode(), path, nothing)

    async def _drop_abandoned_watch(self, path: str, kind: WatchKind = WatchKind.DATA) -> None:
        """Tell the server to stop watching `path`, if all who asked for that kind have closed their watches.

        A watch that another task sets just then gets DATA_WATCH_REMOVED or CHILD_WATCH_REMOVED.
        """
        server_path = self._chroot.to_server(path)

        def forget(code: int) -> None:
            if code == 0:
                self._watches.remove(kind, server_path)

        if self._watches.is_abandoned(server_path, kind):
            # No refusal matters: the watch has fired, or the server is too old. A new connection starts without it.
            with suppress(ConnectionLossError):
                body = RemoveWatchesRequest(server_path, kind).encode()
                await self._carrier.request(Opcode.REMOVE_WATCHES, body, forget)

    # --- identities -------------------------------------------------------------------------------

    async def add_auth(self, scheme: str, credential: bytes | None) -> None:
        """Prove an identity on this connection. A refusal ends the session's use for good.

        `credential` is user:password for the schemes digest and sasl; None where a scheme needs nothing, as x509 does.
        With None sasl shows a Kerberos ticket.
        """
        arguments.check_identity((scheme, credential))
        if scheme == sasl_login.SCHEME:
            await sasl_login.log_in_by(self._carrier, credential)
            return
        await self._ask(Opcode.AUTH, AuthPacket(0, scheme, credential).encode(), None, nothing)

    async def who_am_i(self) -> list[ClientInfo]:
        """The identities of this connection.

        identities = await client.who_am_i()
        """
        response = await self._ask(Opcode.WHO_AM_I, b"", None, WhoAmIResponse.decode)
        return list(response.identities)

    # --- how it is asked --------------------------------------------------------------------------

    def _read(
        self, opcode: Opcode, path: str, watch: EventReceiver | None, kind: PathWatch, decode: Callable[[Reader], T]
    ) -> Awaitable[T]:
        server_path = self._chroot.to_server(path)
        if watch is None:
            return self._ask(opcode, jute.buffer(server_path) + b"\0", path, decode)
        noted = self._watch_on_success(kind, server_path, watch)
        if opcode is Opcode.EXISTS:
            noted = self._watch_existence(server_path, watch)
        return self._ask(opcode, PathWatchRequest(server_path, True).encode(), path, decode, noted)

    async def _ask(
        self,
        opcode: int,
        body: bytes,
        path: str | None,
        decode: Callable[[Reader], T],
        on_reply: Callable[[int], None] | None = None,
    ) -> T:
        reply = await self._carrier.request(opcode, body, on_reply)
        if reply.code != 0:
            raise error_for(reply.code, path, opcode, self._chroot.prefix)
        return decode(reply.body)

    def _watch_on_success(
        self, kind: PathWatch, path: bytes, watch: EventReceiver | None
    ) -> Callable[[int], None] | None:
        arguments.check_watch(watch)
        if watch is None:
            return None

        def note(code: int) -> None:
            if code == 0:
                self._watches.add(kind, path, watch)

        return note

    def _watch_existence(self, path: bytes, watch: EventReceiver) -> Callable[[int], None]:
        def note(code: int) -> None:
            if code in (0, NoNodeError.code):  # a watch on what is not there waits for its creation
                self._watches.add(PathWatch.DATA if code == 0 else PathWatch.EXIST, path, watch)

        return note


def _names(children: Iterable[bytes]) -> list[str]:
    return sorted(name.decode("utf-8", "replace") for name in children)


def nothing(_: Reader) -> None:
    """The body of an answer that says nothing more."""
