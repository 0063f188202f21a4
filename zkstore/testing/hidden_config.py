"""Empties /zookeeper/config in the replies that pass the proxy, so that it looks like a standalone server's.

Curator replaces its connection string with the addresses in that znode. It would then bypass the proxy's faults, and
older releases of Curator would also leave their chroot.
"""

from contextlib import suppress
from typing import Final

from zkstore.errors import ProtocolError, RequestError
from zkstore.model.paths import CONFIG
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiResponse, OpResponse, decode_ops
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.responses import DataResponse, ListWithDataResponse

_PARENT: Final = b"/zookeeper"
_NAME: Final = b"config"


def hide_config(opcode: int, request: bytes, reply: bytes) -> bytes:
    """Return the body of a reply without the configuration. `request` is the body of its request."""
    if opcode != Opcode.RECONFIG and _PARENT not in request:
        return reply
    with suppress(ProtocolError, RequestError):  # The reply to a failed request has no body.
        for path, response in _responses(opcode, Reader(request), Reader(reply)):
            if response is not None and (emptied := _emptied(path, response)) != response:
                # Replace only this response's bytes. ClickHouse Keeper has its own form for a failed read in a
                # multiRead, which encoding the whole reply again would lose.
                reply = reply.replace(response.encode(), emptied.encode())
    return reply


def _responses(opcode: int, request: Reader, reply: Reader) -> list[tuple[bytes | None, OpResponse | None]]:
    """Return the responses that may have a znode's data, each with the path that was asked for."""
    if opcode == Opcode.RECONFIG:
        return [(CONFIG, DataResponse.decode(reply))]
    if opcode == Opcode.GET_DATA:
        return [(request.buffer(), DataResponse.decode(reply))]
    if opcode == Opcode.LIST_WITH_STAT_AND_DATA:
        return [(request.buffer(), ListWithDataResponse.decode(reply))]
    if opcode == Opcode.MULTI_READ:
        ops = decode_ops(request, is_read=True, as_keeper=True)
        results = MultiResponse.decode(reply).results
        return [(op.request.path, result.response) for op, result in zip(ops, results, strict=False)]
    return []


def _emptied(path: bytes | None, response: OpResponse) -> OpResponse:
    if path == CONFIG and isinstance(response, DataResponse):
        return DataResponse(b"", response.stat._replace(data_length=0))
    if path == _PARENT and isinstance(response, ListWithDataResponse):
        values = zip(response.children, response.values, strict=False)
        stats = zip(response.children, response.stats, strict=False)
        return response._replace(
            values=tuple(b"" if name == _NAME else value for name, value in values),
            stats=tuple(stat._replace(data_length=0) if name == _NAME else stat for name, stat in stats),
        )
    return response
