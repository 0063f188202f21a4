"""Sends the extra requests that ClickHouse Keeper adds to ZooKeeper's protocol. They save round trips.

A function that sends such a request returns None if the server does not support it.

The server's feature flags are read when a connection first needs them, so connecting costs nothing more.
"""

from collections.abc import Callable
from typing import Final

from zkstore.client.session.frames import RequestSender
from zkstore.client.transaction import first_failure
from zkstore.errors import NoNodeError
from zkstore.protocol import keeper
from zkstore.protocol.keeper import Feature, ListKind
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CheckVersionRequest, ListWithDataRequest, PathWatchRequest, SubtreeRequest
from zkstore.protocol.responses import ChildrenResponse, DataResponse, ListWithDataResponse

_NO_LIMIT: Final = 0xFFFFFFFF  # The server's own limit still applies.


async def has(sender: RequestSender, feature: Feature) -> bool:
    """Return whether the server has a feature."""
    if sender.features is None:
        reply = await sender.request(Opcode.GET_DATA, PathWatchRequest(keeper.FEATURE_FLAGS, watch=False).encode())
        if reply.code == 0:
            data, stat = DataResponse.decode(reply.body)
            # A server's own flags have the czxid 0. Any other czxid shows that the znode was copied here with a
            # Keeper's tree, and then it says nothing about this server.
            flags = data if stat.czxid == 0 else None
            sender.features = keeper.decode_features(flags or b"")
        elif reply.code == NoNodeError.code:
            sender.features = frozenset()
    return feature in (sender.features or ())


async def remove_recursive(sender: RequestSender, path: bytes, version: int) -> int | None:
    """Delete a subtree atomically, if its top znode exists and has `version`. Return the error code, or 0."""
    if not await has(sender, Feature.REMOVE_RECURSIVE):
        return None
    check = Op(Opcode.CHECK, CheckVersionRequest(path, version))
    _, code = await first_failure(sender, [check, Op(Opcode.REMOVE_RECURSIVE, SubtreeRequest(path, _NO_LIMIT))])
    return code


async def count_descendants(sender: RequestSender, path: bytes) -> int | None:
    """Return the number of readable znodes below `path`, or None after any error.

    This stands in for the request getAllChildrenNumber, which Keeper lacks.
    """
    if not await has(sender, Feature.GET_CHILDREN_RECURSIVE):
        return None
    reply = await sender.request(Opcode.GET_CHILDREN_RECURSIVE, SubtreeRequest(path, _NO_LIMIT).encode())
    return None if reply.code else len(ChildrenResponse.decode(reply.body).children)


async def list_with_data(
    sender: RequestSender, path: bytes, set_watch: Callable[[int], None] | None, *, with_data: bool = True
) -> ListWithDataResponse | None:
    """Return a znode's children with their Stats and data, or None after any error."""
    if not await has(sender, Feature.LIST_WITH_STAT_AND_DATA):
        return None
    request = ListWithDataRequest(path, set_watch is not None, ListKind.ALL, with_stat=True, with_data=with_data)
    reply = await sender.request(Opcode.LIST_WITH_STAT_AND_DATA, request.encode(), set_watch)
    return None if reply.code else ListWithDataResponse.decode(reply.body)
