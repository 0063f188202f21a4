"""ZooKeeper's operations as async methods, with str paths relative to the chroot and plain Python results.

They only need a `RequestSender`, so this module does not depend on any event loop.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from zkstore.client import arguments, keeper_requests
from zkstore.client.chroot import Chroot
from zkstore.client.parents import make_parents
from zkstore.client.recursive_delete import SubtreeDeletion
from zkstore.client.reply_errors import error_for
from zkstore.client.session import sasl_login
from zkstore.client.session.frames import PlannedRequest, RequestSender
from zkstore.client.transaction import Transaction, create_operation, in_batches
from zkstore.client.watch_table import EventReceiver, PathWatch, WatchTable
from zkstore.errors import (
    ConnectionLossError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    RequestError,
    UnimplementedError,
)
from zkstore.model.acl import OPEN_ACL, Acl, Identity
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of
from zkstore.model.watches import WatchKind
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import (
    AuthPacket,
    DeleteRequest,
    PathRequest,
    PathWatchRequest,
    ReconfigRequest,
    RemoveWatchesRequest,
    SetAclRequest,
    SetDataRequest,
)
from zkstore.protocol.responses import (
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
lazy from zkstore.client.history import History

_MAKE_PARENTS_TRIES_MAX: Final = 50
_READS_IN_FLIGHT_MAX: Final = 100


class Operations:
    """The operations that a client can perform on an ensemble.

    Every method raises a RequestError if the server rejects the request (NoNodeError, BadVersionError, ...),
    ConnectionLossError if the connection broke while the request was in flight, and SessionLostError once the session
    is gone.
    """

    def __init__(
        self, sender: RequestSender, chroot: Chroot, watches: WatchTable, acl: tuple[Acl, ...] = OPEN_ACL
    ) -> None:
        self._sender = sender
        self._chroot = chroot
        self._watches = watches
        self._acl = acl

    @property
    def acl(self) -> tuple[Acl, ...]:
        """The default ACL for new znodes, as given to `connect`."""
        return self._acl

    def _acl_of(self, given: Sequence[Acl] | None) -> tuple[Acl, ...]:
        return arguments.acl_of(given, self._acl)

    @property
    def history(self) -> History:
        """An object for reading past versions of znodes; see `History`.

        facts = await client.history.facts()
        """
        return History(self._sender, self._chroot)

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
        """Create a znode and return its path. The path of a sequential znode ends in its sequence number.

            path = await client.create("/jobs/job-", b"resize", sequential=True, makepath=True)

        The server deletes an `ephemeral` znode when the session ends. It deletes a `container` znode after the znode's
        last child has been deleted. It deletes a znode with `ttl_ms` once the znode has had no change and no child for
        that long.

        `makepath=True` creates any missing parents as persistent znodes. If `acl` restricts access, everybody may still
        list the new parents and add children to them. But only users named in `acl` may delete those children.
        """
        kinds = {"ephemeral": ephemeral, "sequential": sequential, "container": container}
        acl = self._acl_of(acl)
        op = create_operation(self._chroot, path, data, acl, ttl_ms=ttl_ms, **kinds)
        send = partial(self._request, op.opcode, op.request.encode(), path, PathResponse.decode)
        response = await (self._with_parents(send, op, acl) if makepath else send())
        return self._chroot.to_user(response.path or b"")

    async def _with_parents[T](self, create: Callable[[], Awaitable[T]], op: Op, acl: tuple[Acl, ...]) -> T:
        """Call `create`, which sends `op`. While it fails with NoNode, create the parents and call it again."""
        without_chroot = Operations(self._sender, Chroot(""), self._watches)  # The chroot may be missing, too.
        for _ in range(_MAKE_PARENTS_TRIES_MAX):  # Another client may delete the parents again.
            with suppress(NoNodeError):
                return await create()
            await make_parents(without_chroot, (op.request.path or b"").decode(), acl)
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
        """Like `create`, but also return the new znode's Stat. With ZooKeeper 3.4 that takes a second request.

        path, stat = await client.create_with_stat("/jobs/job-", sequential=True)
        """
        kinds = {"ephemeral": ephemeral, "sequential": sequential, "container": container}
        acl = self._acl_of(acl)
        op = create_operation(self._chroot, path, data, acl, ttl_ms=ttl_ms, **kinds)
        is_plain = op.opcode == Opcode.CREATE
        body = op.request.encode()
        send = partial(self._request, Opcode.CREATE2 if is_plain else op.opcode, body, path, CreatedResponse.decode)
        try:
            response = await (self._with_parents(send, op, acl) if makepath else send())
        except UnimplementedError:
            if not is_plain:
                raise
        else:
            return self._chroot.to_user(response.path or b""), response.stat
        # The server lacks create2, so read the Stat separately.
        created = await self.create(path, data, acl=acl, ephemeral=ephemeral, sequential=sequential, makepath=makepath)
        stat = await self.exists(created)
        if stat is None:
            raise NoNodeError(created)
        return created, stat

    async def ensure_path(self, path: str, *, container: bool = False, acl: Sequence[Acl] | None = None) -> None:
        """Create `path` and its ancestors, including the client's chroot, unless they exist.

            await client.ensure_path("/services/web")

        With `container=True`, the new znodes, except for the chroot, are containers: the server deletes each once its
        last child is gone. If the server does not support containers, they are ordinary znodes.
        """
        checked = self._acl_of(acl)
        await self._make_path(path, lambda _: checked, container)

    async def _make_path(self, path: str, acl_for: Callable[[str], tuple[Acl, ...]], container: bool) -> None:
        """Create `path` and its missing ancestors. `acl_for` is called with the server path of each one."""
        whole = self._chroot.to_server(path).decode()
        without_chroot = Operations(self._sender, Chroot(""), self._watches)
        missing = [] if whole == "/" or await without_chroot.exists(whole) else [whole]
        while missing:
            each = missing[-1]
            is_container = container and len(each) > len(self._chroot.prefix)
            try:
                await without_chroot.create(each, acl=acl_for(each), container=is_container)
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
                if not await without_chroot.exists(each):  # A client with more permissions may have created it first.
                    raise
            missing.pop()

    async def set(self, path: str, data: bytes | None, *, version: int = -1) -> Stat:
        """Replace a znode's data, and return its new Stat.

        The znode's current version must equal `version`. The default, -1, matches any version.

        stat = await client.set("/settings", b"fast", version=stat.version)
        """
        request = SetDataRequest(
            self._chroot.to_server(path), arguments.data_of(data), arguments.version_of(version, path)
        )
        return (await self._request(Opcode.SET_DATA, request.encode(), path, StatResponse.decode)).stat

    async def delete(self, path: str, *, version: int = -1, recursive: bool = False) -> None:
        """Delete a znode. It must have no children, unless `recursive` is set.

        The znode's current version must equal `version`. The default, -1, matches any version.

            await client.delete("/jobs", recursive=True)

        On zkstore, a recursive delete is atomic if the total length of the deleted paths is at most 1 MiB. For larger
        subtrees, and on Apache ZooKeeper, the client deletes the znodes in steps, children first, so an error can leave
        part of the subtree. If other clients create znodes in the subtree meanwhile, those are deleted too. If new
        znodes keep appearing, the call raises NotEmptyError.
        """
        arguments.version_of(version, path)
        if recursive:
            await SubtreeDeletion(self._sender, self._chroot, path).run(version)
        else:
            await self._request(
                Opcode.DELETE, DeleteRequest(self._chroot.to_server(path), version).encode(), path, ignore_body
            )

    async def _delete_atomically(self, path: str) -> int | None:
        """Delete a subtree in one txn. Return how many znodes it had just before.

        Returns None, with nothing deleted, if the server lacks ClickHouse Keeper's requests for this, or refuses them.
        """
        top = self._chroot.to_server(path)
        count = await keeper_requests.count_descendants(self._sender, top)
        if count is not None and await keeper_requests.remove_recursive(self._sender, top, version=-1) == 0:
            return count + 1
        return None

    async def set_acl(self, path: str, acl: Sequence[Acl], *, version: int = -1) -> Stat:
        """Replace a znode's ACL.

        The ACL's current version, `Stat.aversion`, must equal `version`. The default, -1, matches any version.

        await client.set_acl("/settings", OPEN_ACL)
        """
        request = SetAclRequest(
            self._chroot.to_server(path), arguments.acl_of(acl, default=()), arguments.version_of(version, path)
        )
        return (await self._request(Opcode.SET_ACL, request.encode(), path, StatResponse.decode)).stat

    def transaction(self) -> Transaction:
        """Return a transaction: several writes that are applied together or not at all.

            await client.transaction().delete("/todo/7").create("/done/7").commit()

        If you use the transaction in `async with`, it is committed at the end of the block, unless the body raises.
        """
        return Transaction(self._sender, self._chroot, self._acl)

    # --- reads ------------------------------------------------------------------------------------

    async def get(self, path: str, *, watch: EventReceiver | None = None) -> tuple[bytes | None, Stat]:
        """Return a znode's data (bytes or None) and Stat. `watch` fires once, when the znode is changed or deleted.

        data, stat = await client.get("/settings")
        """
        return await self._read(Opcode.GET_DATA, path, watch, PathWatch.DATA, _decode_data)

    async def exists(self, path: str, *, watch: EventReceiver | None = None) -> Stat | None:
        """Return a znode's Stat, or None. `watch` fires once, when the znode is created, changed or deleted.

        is_paused = await client.exists("/paused") is not None
        """
        try:
            return (await self._read(Opcode.EXISTS, path, watch, PathWatch.DATA, StatResponse.decode)).stat
        except NoNodeError:
            return None

    async def children(self, path: str, *, watch: EventReceiver | None = None) -> list[str]:
        """Return a znode's sorted child names. `watch` fires once, when the list changes or the znode is deleted.

        names = await client.children("/jobs")
        """
        names, _ = await self.children_and_stat(path, watch=watch)
        return names

    async def children_of(
        self, paths: Sequence[str], *, watch: EventReceiver | None = None
    ) -> list[list[str] | RequestError]:
        """Like `children` for many znodes, but send all requests without waiting for each reply.

        The result has one entry per path: the names of its children, or a RequestError such as NoNodeError.

        todo, done = await client.children_of(["/todo", "/done"])
        """
        if isinstance(paths, str):
            raise TypeError(f"children_of takes a list of paths; for one, call children({paths!r})")
        requests = []
        for path in paths:
            server_path = self._chroot.to_server(path)
            body = PathWatchRequest(server_path, watch is not None).encode()
            register_watch = self._watch_on_success(PathWatch.CHILD, server_path, watch)
            requests.append(PlannedRequest(Opcode.GET_CHILDREN, body, register_watch))
        listings: list[list[str] | RequestError] = []
        for path, reply in zip(paths, await self._sender.request_all(requests), strict=True):
            error = error_for(reply.code, path, Opcode.GET_CHILDREN, self._chroot.prefix) if reply.code else None
            if error is None:
                listings.append(_names(ChildrenResponse.decode(reply.body).children))
            elif isinstance(error, RequestError):
                listings.append(error)
            else:
                raise error
        return listings

    async def children_and_stat(self, path: str, *, watch: EventReceiver | None = None) -> tuple[list[str], Stat]:
        """Like `children`, but also return the parent's Stat."""
        response = await self._read(Opcode.GET_CHILDREN2, path, watch, PathWatch.CHILD, Children2Response.decode)
        return _names(response.children), response.stat

    async def children_with_data(
        self, path: str, *, watch: EventReceiver | None = None
    ) -> dict[str, tuple[bytes | None, Stat]]:
        """Return the data and Stat of each child, sorted by name. `watch` works as in `children`.

            for name, (data, stat) in (await client.children_with_data("/workers")).items():
                print(name, data)

        A zkstore server returns all children in one reply, as they were at a single moment. On Apache ZooKeeper, or if
        that reply would be too large, the client reads each child separately, and omits any child that is deleted
        meanwhile. Raises NoAuthError if you may not read a child.
        """
        return await self._read_children(path, sorted, watch)

    async def _read_children(
        self, path: str, select: Callable[[Iterable[str]], Iterable[str]], watch: EventReceiver | None = None
    ) -> dict[str, tuple[bytes | None, Stat]]:
        """Like `children_with_data`, but only for the names that `select` returns, in that order.

        The other children need not be readable.
        """
        server_path = self._chroot.to_server(path)
        register_watch = self._watch_on_success(PathWatch.CHILD, server_path, watch)
        if listing := await keeper_requests.list_with_data(self._sender, server_path, register_watch):
            names = (name.decode("utf-8", "replace") for name in listing.children)
            found = dict(zip(names, zip(listing.values, listing.stats, strict=True), strict=True))
            return {name: found[name] for name in select(found)}

        paths = [child_of(path, name) for name in select(await self.children(path, watch=watch))]
        found = {}
        for batch in in_batches(paths, len, _READS_IN_FLIGHT_MAX):
            for child, znode in (await self._get_each(batch)).items():
                if isinstance(znode, NoAuthError):
                    raise znode
                found[child.rpartition("/")[2]] = znode
        return found

    async def _get_each(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | NoAuthError]:
        """Like `get` for many znodes, with pipelined requests. Missing znodes are left out."""
        return await self._read_each(Opcode.GET_DATA, paths, partial(PathWatchRequest, watch=False), _decode_data)

    async def _get_each_acl(self, paths: Sequence[str]) -> dict[str, tuple[tuple[Acl, ...], Stat] | NoAuthError]:
        """Like `get_acl` for many znodes, with pipelined requests. Missing znodes are left out."""
        return await self._read_each(Opcode.GET_ACL, paths, PathRequest, _decode_acl)

    async def _read_each[T](
        self,
        opcode: Opcode,
        paths: Sequence[str],
        request_for: Callable[[bytes], PathRequest | PathWatchRequest],
        decode: Callable[[Reader], T],
    ) -> dict[str, T | NoAuthError]:
        bodies = (request_for(self._chroot.to_server(path)).encode() for path in paths)
        replies = await self._sender.request_all([PlannedRequest(opcode, body) for body in bodies])
        found: dict[str, T | NoAuthError] = {}
        for path, reply in zip(paths, replies, strict=True):
            if reply.code == 0:
                found[path] = decode(reply.body)
                continue
            error = error_for(reply.code, path, opcode, self._chroot.prefix)
            if isinstance(error, NoAuthError):
                found[path] = error
            elif not isinstance(error, NoNodeError):
                raise error
        return found

    async def get_acl(self, path: str) -> tuple[tuple[Acl, ...], Stat]:
        """Return a znode's ACL and Stat."""
        request = PathRequest(self._chroot.to_server(path))
        return await self._request(Opcode.GET_ACL, request.encode(), path, _decode_acl)

    async def get_config(self, *, watch: EventReceiver | None = None) -> tuple[bytes | None, Stat]:
        """Return the data and Stat of /zookeeper/config, which lists the ensemble's servers. Any chroot is ignored."""
        path = "/zookeeper/config"
        body = PathWatchRequest(path.encode(), watch is not None).encode()
        register_watch = self._watch_on_success(PathWatch.DATA, path.encode(), watch)
        response = await self._request(Opcode.GET_DATA, body, path, DataResponse.decode, register_watch)
        return response.data, response.stat

    async def reconfigure(
        self,
        *,
        joining: str | None = None,
        leaving: str | None = None,
        members: str | None = None,
        from_version: int = -1,
    ) -> tuple[bytes | None, Stat]:
        """Add or remove servers of the ensemble. Returns the new configuration, as `get_config` does.

            await client.reconfigure(joining="server.4=zk4:2888:3888;2181", leaving="1")

        `joining` lists the servers to add, as comma-separated `server.N=...` lines. `leaving` lists the ids of the
        servers to remove, also separated by commas. Instead of these two, you can pass `members`, with the lines of all
        servers in the new ensemble.

        The configuration's current version, a zxid, must equal `from_version`. The default, -1, matches any version.
        Raises ReconfigDisabledError if the servers do not allow reconfiguration, and UnimplementedError on a standalone
        server.
        """
        body = ReconfigRequest(joining, leaving, members, from_version).encode()
        response = await self._request(Opcode.RECONFIG, body, None, DataResponse.decode)
        return response.data, response.stat

    async def ephemerals(self, prefix: str = "/") -> list[str]:
        """Return the sorted paths of this session's ephemeral znodes, keeping only those that start with `prefix`."""
        request = PathRequest(self._chroot.to_server(prefix, is_beginning=True))
        response = await self._request(Opcode.GET_EPHEMERALS, request.encode(), prefix, ChildrenResponse.decode)
        # The server compares strings, so with the chroot /app it also finds znodes below /apple.
        return sorted(self._chroot.to_user(path) for path in response.children if self._chroot.contains(path))

    async def descendant_count(self, path: str) -> int:
        """Return how many znodes are below `path`, at any depth.

        The count omits the descendants of any znode that you may not read.
        """
        request = PathRequest(self._chroot.to_server(path))
        response = await self._request(Opcode.GET_ALL_CHILDREN_NUMBER, request.encode(), path, NumberResponse.decode)
        return response.number

    async def sync(self, path: str = "/") -> None:
        """Wait until your server has caught up with the leader, so that your later reads see all earlier writes.

        await client.sync()
        data, stat = await client.get("/settings")
        """
        request = PathRequest(self._chroot.to_server(path))
        await self._request(Opcode.SYNC, request.encode(), path, ignore_body)

    async def _drop_abandoned_watch(self, path: str, kind: WatchKind = WatchKind.DATA) -> None:
        """Remove the server's watch of this kind on `path`, if all of its receivers are closed.

        A watch that another task sets at the same time gets DATA_WATCH_REMOVED or CHILD_WATCH_REMOVED.
        """
        server_path = self._chroot.to_server(path)

        def forget(code: int) -> None:
            if code == 0:
                self._watches.remove(kind, server_path)

        if self._watches.is_abandoned(server_path, kind):
            # An error reply does not matter: it means that the watch has fired, or that the server is too old.
            # A lost connection also removes the watch: after a reconnect, only watches with open receivers are set.
            with suppress(ConnectionLossError):
                body = RemoveWatchesRequest(server_path, kind).encode()
                await self._sender.request(Opcode.REMOVE_WATCHES, body, forget)

    # --- identities -------------------------------------------------------------------------------

    async def add_auth(self, scheme: str, credential: bytes | None) -> None:
        """Authenticate on this connection. If the server rejects the credential, the session can no longer be used.

        For the schemes digest and sasl, `credential` is `b"user:password"`. Pass None for a scheme that needs no
        credential, such as x509. If you pass None for sasl, the client logs in with a Kerberos ticket.
        """
        arguments.check_identity((scheme, credential))
        if scheme == sasl_login.SCHEME:
            await sasl_login.log_in_by(self._sender, credential)
            return
        await self._request(
            Opcode.AUTH, AuthPacket(type=0, scheme=scheme, credential=credential).encode(), None, ignore_body
        )

    async def who_am_i(self) -> list[ClientInfo]:
        """Return the identities, such as user names, with which this client is logged in."""
        response = await self._request(Opcode.WHO_AM_I, b"", None, WhoAmIResponse.decode)
        return list(response.identities)

    async def _identities(self) -> list[Identity] | None:
        """Like `who_am_i`, but return None if the server does not tell, as ZooKeeper before 3.7 does not."""
        try:
            return [Identity(scheme or "", user or "") for scheme, user in await self.who_am_i()]
        except UnimplementedError:
            return None

    # --- sending requests -------------------------------------------------------------------------

    def _read[T](
        self, opcode: Opcode, path: str, watch: EventReceiver | None, kind: PathWatch, decode: Callable[[Reader], T]
    ) -> Awaitable[T]:
        server_path = self._chroot.to_server(path)
        if watch is None:
            # These are the bytes of a PathWatchRequest without a watch, built directly because reads are frequent.
            return self._request(opcode, jute.buffer(server_path) + b"\0", path, decode)
        register_watch = self._watch_on_success(kind, server_path, watch)
        if opcode is Opcode.EXISTS:
            register_watch = self._watch_existence(server_path, watch)
        return self._request(opcode, PathWatchRequest(server_path, True).encode(), path, decode, register_watch)

    async def _request[T](
        self,
        opcode: int,
        body: bytes,
        path: str | None,
        decode: Callable[[Reader], T],
        on_reply: Callable[[int], None] | None = None,
    ) -> T:
        reply = await self._sender.request(opcode, body, on_reply)
        if reply.code != 0:
            raise error_for(reply.code, path, opcode, self._chroot.prefix)
        return decode(reply.body)

    def _watch_on_success(
        self, kind: PathWatch, path: bytes, watch: EventReceiver | None
    ) -> Callable[[int], None] | None:
        """Return a callback that registers `watch` if the reply's error code is 0. Return None if `watch` is None."""
        arguments.check_watch(watch)
        if watch is None:
            return None

        def on_reply(code: int) -> None:
            if code == 0:
                self._watches.add(kind, path, watch)

        return on_reply

    def _watch_existence(self, path: bytes, watch: EventReceiver) -> Callable[[int], None]:
        def on_reply(code: int) -> None:
            if code in (0, NoNodeError.code):  # A watch on a missing znode waits for its creation.
                self._watches.add(PathWatch.DATA if code == 0 else PathWatch.EXIST, path, watch)

        return on_reply


def _decode_data(body: Reader) -> tuple[bytes | None, Stat]:
    response = DataResponse.decode(body)
    return response.data, response.stat


def _decode_acl(body: Reader) -> tuple[tuple[Acl, ...], Stat]:
    response = AclResponse.decode(body)
    acl = tuple(Acl(perms, scheme or "", identity or "") for perms, scheme, identity in response.acl or ())
    return acl, response.stat


def _names(children: Iterable[bytes]) -> list[str]:
    return sorted(name.decode("utf-8", "replace") for name in children)


def ignore_body(_: Reader) -> None:
    """Decode a reply whose body is not needed."""
