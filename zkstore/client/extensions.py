"""Asks a server what only zkstore can answer. Any other server's answer counts as no."""

from zkstore.client.session.frames import RequestSender
from zkstore.protocol import acl_comparison, mirror
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathRequest, PathWatchRequest
from zkstore.protocol.responses import NumberResponse


async def has_mirrors(sender: RequestSender) -> bool:
    """Return whether the server has the mirror protocol."""
    reply = await sender.request(Opcode.EXISTS, PathWatchRequest(mirror.DETECTION_PATH, watch=False).encode())
    return reply.code == 0


async def have_parents_acl(sender: RequestSender, parent: bytes) -> bool:
    """Return whether the server says that all children of a znode have its ACL."""
    if not await has_mirrors(sender):  # Keeper and old ZooKeepers lack the opcode below, and close the connection.
        return False
    reply = await sender.request(Opcode.GET_ALL_CHILDREN_NUMBER, PathRequest(acl_comparison.PREFIX + parent).encode())
    return reply.code == 0 and NumberResponse.decode(reply.body).number == 0
