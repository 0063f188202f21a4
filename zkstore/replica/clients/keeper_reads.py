"""Handlers for ClickHouse Keeper's reads, and for its form of multiRead. They follow the rules of `reads`.

Each reply shows the tree at one moment, as in Keeper. One of these requests replaces any number of the plain reads that
ClickHouse would send to ZooKeeper, so it may be of any size. If a request may take long, its handler returns a
`FrozenRead`, which `long_replies` runs. That takes two passes for a long response: one measures it, and one sends it.

The generators here yield the number of znodes that they have just examined, so that the job can pause.

`KEEPER_ZNODES` are the znodes that announce Keeper's features; the server computes their data.
"""

from collections.abc import Callable, Generator, Iterable
from functools import partial
from itertools import chain
from typing import Final, cast

from zkstore.common.slicing import batches
from zkstore.errors import (
    BadArgumentsError,
    MarshallingError,
    NoAuthError,
    NoNodeError,
    RequestError,
    UnimplementedError,
)
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.model.integers import pack_int32
from zkstore.model.paths import ROOT, text_of
from zkstore.model.record import acl_of, image_end, stat_bytes_of
from zkstore.model.stat import OWNER_FROM_END, STAT_BYTES
from zkstore.model.watches import WatchKind
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int64_at, sized
from zkstore.protocol.jute import Reader
from zkstore.protocol.keeper import ListKind
from zkstore.protocol.multi import TERMINATOR, encode_failed_read, encode_result
from zkstore.protocol.opcodes import LISTS, Opcode
from zkstore.protocol.records import (
    FilteredListRequest,
    ListWithDataRequest,
    PathWatchRequest,
    SubtreeRequest,
    decode_operation,
)
from zkstore.replica.client_log import CAUSES
from zkstore.replica.clients import descendants, reads
from zkstore.replica.clients.frozen_reads import FrozenRead, Pieces
from zkstore.replica.clients.reads import Response, requested_path, reserve_memory, reserve_watch
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.costs import is_plain_listing
from zkstore.replica.keeper_features import KEEPER_ZNODES
from zkstore.replica.state import ReplicaState

PIECE_BYTES: Final[i64] = 128 << 10
"""A piece of a response ends with the item that takes the piece over this size."""
_NO_DETAILS: Final = 2 * pack_int32(0)
"""The empty vectors of Stats and of data that end a listWithStatAndData."""

_PIECE_ITEMS: Final[i64] = 256
_COPIED_BYTES: Final = 24  # up to three references for each child
# Values for the `field` of `encode_fields`: which part of each record to encode.
_STAT_FIELD: Final[i64] = -1
_DATA_FIELD: Final[i64] = -2
_PERSISTENT: Final = int(ListKind.PERSISTENT)
_EPHEMERAL: Final = int(ListKind.EPHEMERAL)
_EXISTS: Final = int(Opcode.EXISTS)
_GET_DATA: Final = int(Opcode.GET_DATA)

_ListRequest = PathWatchRequest | FilteredListRequest | ListWithDataRequest | SubtreeRequest


def filtered_list(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve filteredList. A filter reveals something of each child, so the client must be able to read them all."""
    request = FilteredListRequest.decode(body)
    if is_plain_listing(Opcode.FILTERED_LIST, request):
        return reads.listing(replica, connection, requested_path(request.path), request.watch, ())
    return FrozenList(replica, connection, Opcode.FILTERED_LIST, request)


def list_with_stat_and_data(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve listWithStatAndData."""
    request = ListWithDataRequest.decode(body)
    if is_plain_listing(Opcode.LIST_WITH_STAT_AND_DATA, request):
        return reads.listing(replica, connection, requested_path(request.path), request.watch, (_NO_DETAILS,))
    return FrozenList(replica, connection, Opcode.LIST_WITH_STAT_AND_DATA, request)


def get_children_recursive(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve getChildrenRecursive: the paths below a znode, breadth first, without the subtrees that are unreadable."""
    return FrozenList(replica, connection, Opcode.GET_CHILDREN_RECURSIVE, SubtreeRequest.decode(body))


def list_in_pieces(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> Response:
    """Serve any kind of list without the usual limit on a reply's size. `body` stays unread."""
    request = cast("_ListRequest", decode_operation(opcode, Reader(body.rest())))
    return FrozenList(replica, connection, opcode, request)


@compiled
def multi_read(replica: ReplicaState, connection: ClientConnection, body: Reader) -> Response:
    """Serve multiRead, in Keeper's form if the client has read the feature flags. That form sets watches.

    Most multiReads have only a few getData or exists operations. They are served at once, without a frozen tree.
    """
    if not connection.has_keeper_flags:
        return reads.multi_read(replica, connection, body)
    results: list[bytes] = []
    size: i64 = 0
    items_max: i64 = replica.settings.slices.items
    while True:
        start: i64 = body.offset
        opcode, is_done, _ = body.int32(), body.boolean(), body.int32()
        if is_done:
            results.append(TERMINATOR)
            return b"".join(results)
        if opcode not in (_EXISTS, _GET_DATA) or size > PIECE_BYTES or len(results) >= items_max:
            return FrozenMultiRead(replica, connection, b"".join(results), Reader(body.data, start, body.end))
        result = _result(replica, connection, opcode, body)
        size += len(result)
        results.append(result)


@compiled
def _result(replica: ReplicaState, connection: ClientConnection, opcode: int, body: Reader) -> bytes:
    """Serve a getData or exists of a multiRead."""
    try:
        if opcode == _EXISTS:
            response = reads.exists(replica, connection, body)
        else:
            response = reads.get_data(replica, connection, body)
    except MarshallingError:
        raise
    except RequestError as error:
        if error.code in CAUSES:  # Only errors that an operator can cure are logged.
            replica.client_log.on_failed(connection, opcode, error.code, error.path)
        return encode_failed_read(opcode, error.code)
    return encode_failed_read(opcode, NoNodeError.code) if response is None else encode_result(opcode, response)


# --- responses in pieces, from the tree as it was at the request ------------------------------------


class _KeeperRead(FrozenRead):
    """The code that `FrozenList` and `FrozenMultiRead` share."""

    def __init__(self, replica: ReplicaState, connection: ClientConnection, top: bytes, *, sets_watches: bool) -> None:
        super().__init__(replica, connection, top, sets_watches=sets_watches)
        self._cut_subtrees: dict[SubtreeRequest, list[bytes]] = {}
        self._paths: list[bytes] = []  # of the current list

    @property
    def held_bytes(self) -> int:
        return super().held_bytes + _COPIED_BYTES * len(self._paths)

    def _list(self, opcode: int, request: _ListRequest) -> Generator[int, None, Pieces]:
        """Find what a list shows, and return the pieces of its response. Raises NoNodeError or NoAuthError."""
        yield 1
        path = requested_path(request.path)
        record = self.frozen.record(path)
        if record is None:
            raise NoNodeError(path)
        if not may_read(self._replica, self._identities, record):
            raise NoAuthError(path)
        if isinstance(request, SubtreeRequest):
            subtree = yield from self._subtree(request._replace(path=path))
            return _vector(subtree, field=0)  # Offset 0 gives the full paths.

        name_at = len(path.rstrip(b"/")) + 1
        parts: list[Iterable[bytes | int | None]]
        records: list[bytes] = []
        if isinstance(request, PathWatchRequest) or is_plain_listing(opcode, request):
            names = yield from self._all_names(path, name_at)
            parts = [names]
        else:
            paths: list[bytes] = []
            children = yield from self._children(path)
            for batch in batches(children, self._replica.settings.slices.items):
                found = self.frozen.records(batch)
                select_children(self._replica, self._identities, request.kind, batch, found, paths, records)
                yield len(batch)
            parts = [_vector(paths, name_at)]

        if opcode != Opcode.GET_CHILDREN:
            parts.append((stat_bytes_of(record),))
        if isinstance(request, ListWithDataRequest):
            parts.append(_vector(records if request.with_stat else [], _STAT_FIELD))
            parts.append(_vector(records if request.with_data else [], _DATA_FIELD))
        if request.watch:
            self._watch(WatchKind.CHILDREN, [path])
        return chain(*parts)

    def _children(self, parent: bytes) -> Generator[int, None, list[bytes]]:
        if self.is_first_pass:  # A reply that has begun can no longer be refused.
            reserve_memory(self._connection, _COPIED_BYTES * self.frozen.child_count(parent), is_lasting=False)
        self._paths = self.frozen.children(parent)
        yield 0
        return self._paths

    def _all_names(self, parent: bytes, name_at: int) -> Generator[int, None, Iterable[bytes | int | None]]:
        listings = self._replica.children_cache
        demand = partial(reserve_memory, self._connection, is_lasting=False)
        if listings.is_far_behind(parent):  # The cache lacks too many names to encode them in one step.
            for _ in listings.prepare(parent, demand):
                yield 0
        # The cache shows the present tree, so it cannot serve a parent that has changed since the request.
        if parent in self.frozen.saved or listings.is_far_behind(parent):
            children = yield from self._children(parent)
            return _vector(children, name_at)
        return listings.get(parent, demand)

    def _subtree(self, request: SubtreeRequest) -> Generator[int, None, list[bytes]]:
        if request in self._cut_subtrees:
            return self._cut_subtrees[request]
        allows = descendants.reader_of(self._replica, self._identities)
        self._paths = []
        yield from descendants.collect(self.frozen, request.path or ROOT, request.znodes_max, allows, self._paths)
        if 0 < len(self._paths) == request.znodes_max:
            # Keep a truncated list for the second pass. If the list were collected again, it might have other paths,
            # because a deletion changes the order of the children.
            self._cut_subtrees[request] = self._paths
            self._kept_bytes += _COPIED_BYTES * (len(self._paths) + 10)  # The 10 is an allowance for the entry itself.
        return self._paths

    def _watch(self, kind: WatchKind, paths: list[bytes]) -> None:
        if self.is_first_pass:
            for path in paths:
                reserve_watch(self._connection, path)
            self.events.watch(kind, paths)


class FrozenList(_KeeperRead):
    """A request for one list of children or descendants, outside a multiRead."""

    def __init__(self, replica: ReplicaState, connection: ClientConnection, opcode: int, request: _ListRequest) -> None:
        sets_watch = not isinstance(request, SubtreeRequest) and request.watch
        super().__init__(replica, connection, requested_path(request.path), sets_watches=sets_watch)
        self._opcode = opcode
        self._request = request

    def pieces(self) -> Pieces:
        response = yield from self._list(self._opcode, self._request)
        yield from response


class FrozenMultiRead(_KeeperRead):
    """A multiRead. `head` has the results of its first operations, and `rest` the other operations."""

    def __init__(self, replica: ReplicaState, connection: ClientConnection, head: bytes, rest: Reader) -> None:
        super().__init__(replica, connection, ROOT, sets_watches=True)
        self._head = head
        self._rest = rest
        self._kept_bytes = len(head) + len(rest.data)
        self._announced: dict[bytes, bytes | None] = {}

    def pieces(self) -> Pieces:
        replica = self._replica
        body = Reader(self._rest.data, self._rest.offset, self._rest.end)
        yield self._head
        while True:
            start = body.offset
            opcode, is_done, _ = body.int32(), body.boolean(), body.int32()
            if is_done:
                break
            if opcode in (_EXISTS, _GET_DATA):
                body.offset = start
                results, watched = read_values(
                    replica, self._connection, self._identities, self.frozen.saved, self._announced, body
                )
                self._watch(WatchKind.DATA, watched)
                yield len(results)
                yield b"".join(results)
            else:
                yield from self._list_result(opcode, body)
        yield TERMINATOR

    def _list_result(self, opcode: int, body: Reader) -> Pieces:
        if opcode not in LISTS:
            raise MarshallingError
        if opcode in self._replica.keeper.refused:
            raise UnimplementedError
        try:
            response = yield from self._list(opcode, cast("_ListRequest", decode_operation(opcode, body)))
        except (NoNodeError, NoAuthError) as error:
            if error.code in CAUSES:
                self._replica.client_log.on_failed(self._connection, opcode, error.code, error.path)
            yield encode_failed_read(opcode, error.code)
        else:
            yield encode_result(opcode, b"")
            yield from response


@compiled
def may_read(replica: ReplicaState, identities: tuple[Identity, ...], record: bytes) -> bool:
    """Return whether the ACL in a record lets these identities and roles read it."""
    # A record that ends after its data and Stat has the open ACL.
    return image_end(record) == len(record) or replica.allows_as_of(acl_of(record), acls.READ, identities)


@compiled
def read_values(
    replica: ReplicaState,
    connection: ClientConnection,
    identities: tuple[Identity, ...],
    saved: dict[bytes, bytes | None],
    announced: dict[bytes, bytes | None],
    body: Reader,
) -> tuple[list[bytes], list[bytes]]:
    """Serve a multiRead's next getData and exists operations, until they fill one piece of the response.

    Return their results, and the paths to watch. `saved` has the old records of the znodes that have changed since the
    request. `announced` caches the records of `KEEPER_ZNODES`, so that both passes see the same data.
    """
    results: list[bytes] = []
    watched: list[bytes] = []
    size: i64 = 0
    items_max: i64 = min(_PIECE_ITEMS, replica.settings.slices.items)
    while size <= PIECE_BYTES and len(results) < items_max:
        start: i64 = body.offset
        opcode, is_done, _ = body.int32(), body.boolean(), body.int32()
        if is_done or opcode not in (_EXISTS, _GET_DATA):
            body.offset = start
            break

        path = requested_path(body.buffer())
        watch = body.boolean()
        stored: bytes | None = saved[path] if path in saved else replica.tree.records.get(path)
        record: bytes | None = stored
        if opcode == _GET_DATA and path in KEEPER_ZNODES:
            record = announced.setdefault(path, replica.keeper.read(replica.tree, connection, path))

        if opcode == _EXISTS and 0 in path:  # The path has a NUL byte.
            result = encode_failed_read(opcode, BadArgumentsError.code)
            watch = False
        elif stored is not None and not may_read(replica, identities, stored):
            replica.client_log.on_failed(connection, opcode, NoAuthError.code, text_of(path))
            result = encode_failed_read(opcode, NoAuthError.code)
            watch = False
        elif record is None:
            result = encode_failed_read(opcode, NoNodeError.code)
            watch = watch and opcode == _EXISTS
        else:
            result = encode_result(opcode, stat_bytes_of(record) if opcode == _EXISTS else record[: image_end(record)])
        if watch:
            watched.append(path)
        size += len(path) + (0 if record is None else len(record))  # A long path or ACL is work too.
        results.append(result)
    return results, watched


@compiled
def select_children(
    replica: ReplicaState,
    identities: tuple[Identity, ...],
    kind: i64,
    paths: list[bytes],
    records: list[bytes],
    wanted_paths: list[bytes],
    wanted_records: list[bytes],
) -> None:
    """Add the children of this kind to the wanted ones. Raise NoAuthError if any child is unreadable."""
    for index in range(len(paths)):
        record: bytes = records[index]
        if not may_read(replica, identities, record):
            raise NoAuthError(paths[index])
        owner: i64 = int64_at(record, image_end(record) - OWNER_FROM_END)
        is_filtered_out: bool = kind == (_PERSISTENT if owner else _EPHEMERAL)
        if not is_filtered_out:
            wanted_paths.append(paths[index])
            wanted_records.append(record)


def _vector(items: list[bytes], field: int) -> Pieces:
    """Encode a jute vector in pieces. `encode_fields` explains `field`."""
    yield pack_int32(len(items))
    at = 0
    while at < len(items):
        fields = encode_fields(items, at, field)
        at += len(fields)
        yield b"".join(fields)


@compiled
def encode_fields(items: list[bytes], start: i64, field: i64) -> list[bytes]:
    """Encode one piece of a vector, from item `start` on.

    If the items are records, `field` is `_STAT_FIELD` or `_DATA_FIELD`. If they are paths, it is the offset of their
    names.
    """
    fields: list[bytes] = []
    size: i64 = 0
    item: bytes
    for item in items[start : start + _PIECE_ITEMS]:
        if field >= 0:
            encoded = sized(item[field:])
        else:
            encoded = stat_bytes_of(item) if field == _STAT_FIELD else item[: image_end(item) - STAT_BYTES]
        fields.append(encoded)
        size += len(encoded)
        if size > PIECE_BYTES:
            break
    return fields


use_compiled(__name__)

KEEPER_HANDLERS: Final[dict[int, Callable[[ReplicaState, ClientConnection, Reader], Response]]] = {
    Opcode.FILTERED_LIST: filtered_list,
    Opcode.LIST_WITH_STAT_AND_DATA: list_with_stat_and_data,
    Opcode.GET_CHILDREN_RECURSIVE: get_children_recursive,
    Opcode.MULTI_READ: multi_read,
}
"""The handlers for the opcodes that `reads.READS` lacks."""
