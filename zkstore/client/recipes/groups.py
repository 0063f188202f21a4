"""Groups and service discovery. Members are registrations below one znode, and a mirror tracks them."""

from __future__ import annotations

import logging
import time
import uuid
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple, Self

from zkstore.client import arguments
from zkstore.client.chroot import Chroot
from zkstore.client.mistakes import AsyncOnly
from zkstore.client.parents import make_within
from zkstore.client.recipes.mirror import Changes, Mirror
from zkstore.client.recipes.mirror_copy import ChangeKind, LiveMapping, Znode
from zkstore.client.recipes.protected import RecipeClient
from zkstore.client.recipes.registration import Registration
from zkstore.client.recipes.service_formats import (
    FORMATS,
    Endpoint,
    Instance,
    endpoint_of,
    payload_of,
    read_instance,
    write_instance,
)
from zkstore.errors import ClientError, ConfigError
from zkstore.model.acl import Acl
from zkstore.model.text_paths import child_of, parent_of
lazy from zkstore.client.operations import Operations

_STATUSES: Final = ("STARTING", "ALIVE", "WARNING", "STOPPING", "STOPPED", "DEAD")
_NO_CLASS: Final = (
    "the metadata for %s is announced as a Java Map, and Curator's readers that expect another class fail for the whole"
    " service; name their class under the key '@class' (java.util.LinkedHashMap for a Map), or use format='spring'"
)

_log = logging.getLogger("zkstore.client.services")


class MemberChange[T](NamedTuple):
    """A change in a `Group` or a `LiveService`: a member joined (CREATED), changed (CHANGED) or left (DELETED).

    Attributes:
        value: the member's data in a group, or its `Instance` in a service. For DELETED, this is the value that the
            member had before it left.
        is_initial: whether it was already a member when you called `changes()`.

    Example:
        async for change in group.changes():
            print(change.kind, change.name, change.value)
    """

    kind: ChangeKind
    name: str
    value: T
    zxid: int
    is_initial: bool


class Members[T](AsyncOnly, LiveMapping[T]):
    """The base of `Group` and `LiveService`: a live mapping of one znode's children, by name."""

    def __init__(self, mirror: Mirror) -> None:
        self.path = mirror.path
        self._mirror = mirror._down_to(1)
        mirror._keep_while_unreadable()
        self._cache: dict[str, T] = {}
        self._cached_change_count = -1

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    @abstractmethod
    def _read(self, name: str, znode: Znode) -> T | None:
        """Return the value for a child znode, or None if it is not a member."""

    def _member(self, path: str, znode: Znode) -> tuple[str, T | None]:
        """Return the name and the value of a mirrored znode. The value is None if the znode is not a member."""
        if path == self.path:
            return "", None
        name = path.rpartition("/")[2]
        return name, self._read(name, znode)

    def _opened(self) -> Mirror:
        if not self._mirror._is_entered:
            raise RuntimeError(f"{self!r} is not open; use it inside its `async with` or `with` block")
        return self._mirror

    def _now(self) -> dict[str, T]:
        """Return the members. The dict is never mutated; a new one is built after the mirror has changed."""
        mirror = self._opened()
        if self._cached() is None:
            members = (self._member(path, znode) for path, znode in sorted(mirror.items()))
            self._cache = {name: value for name, value in members if value is not None}
            self._cached_change_count = mirror._change_count
        return self._cache

    def _cached(self) -> dict[str, T] | None:
        """Return the last result of `_now` if it is still right. Any thread may call this."""
        return self._cache if self._cached_change_count == self._mirror._change_count else None

    def __getitem__(self, name: str) -> T:
        path = child_of(self.path, name)
        znode = self._opened().get(path)
        if znode is None:
            raise KeyError(name)
        _, value = self._member(path, znode)
        if value is None:
            raise KeyError(name)
        return value

    @property
    def is_behind(self) -> bool:
        """Whether the mapping may be out of date.

        While the client is disconnected, or lacks permission to read the members' parent znode, the mapping shows the
        last known members.
        """
        return self._mirror.is_behind

    def changes(self) -> MemberChanges[T]:
        """Yield a change for each current member, and then each later change, once and in order.

        Example:
            async for change in members.changes():
                if change.kind is ChangeKind.DELETED:
                    pool.remove(change.name)
        """
        return MemberChanges(self, self._opened().changes())

    async def sync(self) -> None:
        """Wait until the group's mapping of members reflects everything that was committed before this call.

        Example:
            async with group.join(name="w1"):
                await group.sync()
                assert "w1" in group
        """
        await self._opened().sync()

    async def wait_for(self, count: int = 1) -> None:
        """Wait until there are at least `count` members."""
        changes = self.changes()
        try:
            # The iterator's count is cheap but may lag. `len(self)` confirms it, and rebuilds the mapping to do so.
            while len(changes._known) < count or len(self) < count:
                if await anext(changes, None) is None:
                    raise ClientError(f"{self!r} was closed before it had {count} members")
        finally:
            await changes.aclose()

    async def __aenter__(self) -> Self:
        await self._mirror.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._mirror.__aexit__()


class MemberChanges[T]:
    """An iterator over the changes of a group or a service."""

    def __init__(self, members: Members[T], changes: Changes) -> None:
        self._members = members
        self._changes = changes
        self._known: dict[str, T] = {}

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> MemberChange[T]:
        while True:
            change = await anext(self._changes)
            name, value = self._members._member(change.path, change.znode)
            before = self._known.pop(name, None)
            if value is not None and change.kind is not ChangeKind.DELETED:
                self._known[name] = value
                if value != before:
                    kind = ChangeKind.CREATED if before is None else ChangeKind.CHANGED
                    return MemberChange(kind, name, value, change.zxid, change.is_initial)
            elif before is not None:
                return MemberChange(ChangeKind.DELETED, name, before, change.zxid, is_initial=False)

    async def aclose(self) -> None:
        """Stop reading, and discard unread changes."""
        await self._changes.aclose()


class Group(Members[bytes]):
    """An up-to-date mapping from the names of a group's members to their data. `Client.group` creates it.

    Every ephemeral child of the path is a member, whichever client created it. The client keeps the mapping up to date
    even after a lost session. The path need not exist.

    Example:
        async with client.group("/workers") as workers, workers.join(b"idle", name="w1"):
            async for change in workers.changes():
                print(change.kind, change.name, sorted(workers))
    """

    def __init__(self, client: RecipeClient, mirror: Mirror) -> None:
        super().__init__(mirror)
        self._client = client

    def _read(self, name: str, znode: Znode) -> bytes | None:
        return (znode.data or b"") if znode.stat.ephemeral_owner else None

    def join(
        self,
        data: bytes = b"",
        *,
        name: str | None = None,
        timeout_ms: float | None = None,
        acl: Sequence[Acl] | None = None,
        cleanup: bool = False,
    ) -> Registration:
        """Join the group for the duration of an `async with` block; see `Registration`.

        You do not have to open the group with `async with` first.

        Joining creates an ephemeral znode called `name`. Without `name`, the znode is sequential, so its name changes
        with each new session.

        Example:
            async with client.group("/workers").join(b"idle") as member:
                await member.update(b"busy")
        """
        path = child_of(self.path, "member_" if name is None else _checked_name(name))
        acl = arguments.acl_of(acl, self._client.acl)
        return _Membership(
            self._client, path, data, sequential=name is None, timeout_ms=timeout_ms, acl=acl, cleanup=cleanup
        )


def _checked_name(name: str) -> str:
    if not isinstance(name, str) or not name or "/" in name:
        raise ConfigError(f"name={name!r}: give the name of one znode, without a slash")
    return name


class LiveService(Members[Instance]):
    """An up-to-date mapping from znode names to the instances of a service. `Client.discover` creates it.

    Each child of the service's znode describes one instance, in any of
    [these formats](keep-copies-current.md#formats-of-services). A child in another format is skipped with a warning.
    With `alive_only=True`, the mapping omits instances whose status is not ALIVE.

    Example:
        async with client.discover("/services/api") as api:
            await api.wait_for(1)
            host, port = random.choice(api.instances).address
    """

    def __init__(self, mirror: Mirror, *, alive_only: bool = True) -> None:
        super().__init__(mirror)
        self._alive_only = alive_only
        # A cache, so that each version is parsed and warned about only once.
        self._versions: dict[tuple[str, bytes | None], Instance | None] = {}

    @property
    def instances(self) -> list[Instance]:
        """The current instances, sorted by name."""
        return list(self.values())

    def _read(self, name: str, znode: Znode) -> Instance | None:
        key = name, znode.data  # The key has no zxid, because zxids may repeat after the servers' data is wiped.
        if key not in self._versions:
            if len(self._versions) > 2 * len(self._mirror):  # Over half of the cache is outdated, so prune it.
                present = {(path.rpartition("/")[2], each.data) for path, each in self._mirror.items()}
                self._versions = {each: value for each, value in self._versions.items() if each in present}
            try:
                self._versions[key] = read_instance(name, znode.data)
            except ValueError as error:
                self._versions[key] = None
                _log.warning("skipping %s, which is not a service instance: %s", child_of(self.path, name), error)
        instance = self._versions[key]
        return instance if instance is not None and (instance.is_alive or not self._alive_only) else None


class _Membership(Registration):
    """A group member.

    If the member has to create the group's znode, that znode gets the member's ACL. The usual ACL of a parent lets
    anybody add children, so anybody could join a private group.
    """

    async def _make_parent(self, ops: Operations) -> None:
        """Give a missing group the member's own ACL."""
        group = parent_of(self._requested_path)
        await make_within(ops, group, group, self._acl, container=self._cleanup)


class _ServiceEntry(_Membership):
    """A service's entry. Finagle reads a sequential znode only once, so a name must never be reused for other data.

    That is also why there is no `cleanup`: a recreated parent would number its children from 0 again.
    """

    _is_replaced_on_update = True


class Announcement(AsyncOnly):
    """Lets other clients discover an instance of a service while you are in the block. `Client.announce` creates it.

    The instance is stored as an ephemeral znode, which the client creates again if it disappears (see `Registration`).
    The znode's data has one of [these formats](keep-copies-current.md#formats-of-services).

    Example:
        async with client.announce("/services/api", "10.0.0.7", 8080, endpoints={"admin": 9990}) as announcement:
            await serve()
            await announcement.update(status="STOPPING")
            await finish_requests()
    """

    def __init__(
        self,
        client: RecipeClient,
        path: str,
        host: str,
        port: int,
        endpoints: Mapping[str, int | tuple[str, int]] | None,
        metadata: Mapping[str, Any] | None,
        shard: int | None,
        format: str,
        name: str | None,
        timeout_ms: float | None,
        acl: tuple[Acl, ...],
    ) -> None:
        Chroot("").to_server(path)  # This raises if the path is invalid.
        if format not in FORMATS:
            raise ConfigError(f"format={format!r}: give one of {', '.join(FORMATS)}")
        prefix = FORMATS[format].prefix
        if prefix is not None and name is not None:
            raise ConfigError(f"the format {format} numbers its instances, so it takes no name")
        name = prefix or (str(uuid.uuid4()) if name is None else _checked_name(name))
        self._service = path
        self._format = format
        self._since_ms = time.time_ns() // 1_000_000
        data = self._data_of(Instance(host, port, shard=shard, name=name, format=format), endpoints, metadata, None)
        self._entry = _ServiceEntry(
            client, child_of(path, name), data, sequential=prefix is not None, timeout_ms=timeout_ms, acl=acl
        )

    def __repr__(self) -> str:
        return f"<Announcement of {self.instance.address} at {self.path}>"

    @property
    def path(self) -> str:
        """The path of the znode that the announcement has created most recently."""
        return self._entry.path

    @property
    def instance(self) -> Instance:
        """The `Instance` that other clients see when they discover the service."""
        return read_instance(self.path.rpartition("/")[2], self._entry.data)

    @property
    def is_registered(self) -> bool:
        """Whether the announcement's znode exists now, as far as the client knows."""
        return self._entry.is_registered

    async def update(
        self,
        *,
        endpoints: Mapping[str, int | tuple[str, int]] | None = None,
        metadata: Mapping[str, Any] | None = None,
        status: str | None = None,
    ) -> None:
        """Replace the given fields of the instance, and wait until the change is stored.

        Any `status` other than ALIVE marks the instance as unavailable.

        If the announcement's `format` is `serverset` or `nerve`, an update atomically replaces its znode with a new
        one. The reason is that clients of the RPC library Finagle read each znode only once.

        Example:
            await announcement.update(metadata={"version": "2"})
        """
        await self._entry.update(self._data_of(self.instance, endpoints, metadata, status))

    def _data_of(
        self,
        instance: Instance,
        endpoints: Mapping[str, int | tuple[str, int]] | None,
        metadata: Mapping[str, Any] | None,
        status: str | None,
    ) -> bytes:
        try:
            endpoint_of(instance.host, instance.port, "an instance")
            for what, given in (("endpoints", endpoints), ("metadata", metadata)):
                if given is not None and not (isinstance(given, Mapping) and all(isinstance(k, str) for k in given)):
                    raise ValueError(f"{what} must be a dict whose keys are str, not {given!r:.60}")
            if status is not None and status not in _STATUSES:
                raise ValueError(f"status must be one of {', '.join(_STATUSES)}, not {status!r}")
            if metadata and self._format == "curator" and "@class" not in metadata:
                _log.warning(_NO_CLASS, self._service)
            if endpoints is not None:
                named = {name: _endpoint(name, given, instance.host) for name, given in endpoints.items()}
                instance = replace(instance, endpoints=named)
            if metadata is None:
                metadata = instance.metadata
            status = status or instance.status
            instance = replace(
                instance, metadata=payload_of(metadata, instance.metadata), status=status, format=self._format
            )
            return write_instance(instance, self._service.rpartition("/")[2], self._since_ms)
        except ValueError as error:
            raise ConfigError(f"cannot announce at {self._service}: {error}") from None

    async def __aenter__(self) -> Self:
        await self._entry.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._entry.__aexit__()


def _endpoint(name: str, given: object, host: str) -> Endpoint:
    """Parse an endpoint that is given as (host, port), or as a port on the instance's host."""
    port = given
    if isinstance(given, tuple | list) and len(given) == 2:
        host, port = given
    return endpoint_of(host, port, f"the endpoint {name!r}")
