"""The leader's handling of a downgrade request (`model.downgrade_request`), which lets servers return to 0.1.0.

For an ensemble, `Reconfiguration.change_version` lowers the format version once nothing prevents it, and keeps it there
while the request exists. This module does the same for a standalone server, and writes the status into the request's
znode. That znode's path is `ORDER`, and its parent is `DOWNGRADE`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from zkstore.model import downgrade_request
from zkstore.model.downgrade_request import DOWNGRADE, ORDER
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import DeleteRequest, SetDataRequest
from zkstore.protocol.versions import SUPPORTED_BY_0_1
from zkstore.replica.leading.reconfig import Reconfiguration
from zkstore.replica.state import ReplicaState

WITHDRAW_DOWNGRADE: Final = MultiRequest(
    tuple(Op(Opcode.DELETE, DeleteRequest(path, version=-1)) for path in (ORDER, DOWNGRADE))
).encode()
"""The multi that withdraws the request."""


class Downgrade:
    """Checks the downgrade request on every tick. `write` proposes a write on the server's own behalf."""

    __slots__ = ("_reconfiguration", "_replica", "_write", "_written")

    def __init__(
        self, replica: ReplicaState, reconfiguration: Reconfiguration, write: Callable[[int, bytes], None]
    ) -> None:
        self._replica = replica
        self._reconfiguration = reconfiguration
        self._write = write
        self._written: tuple[str, ...] | None = None
        members = reconfiguration.members
        if ORDER in replica.tree.records and (members is None or not members.version):
            # The request is stale, because no membership is stored. Either a standalone server was restarted with this
            # release instead of being downgraded, or a new ensemble inherited the request from a backup.
            write(Opcode.MULTI, WITHDRAW_DOWNGRADE)

    def tick(self) -> None:
        """Write what blocks the downgrade into the request's znode, if that has changed."""
        order = downgrade_request.find(self._replica.tree)
        if order is None:
            self._written = None
            return
        hindrances = self._reconfiguration.downgrade_blockers()
        if not hindrances and self._reconfiguration.members is None:
            self._reconfiguration.downgrade_standalone()
        is_done = self._reconfiguration.pending is None and self._reconfiguration.version <= SUPPORTED_BY_0_1.most
        # An empty tuple reports success, so it is written only once the version is lowered.
        # `_written` keeps a write that is still in flight from being repeated.
        if (hindrances or is_done) and hindrances not in (order.hindrances, self._written):
            self._written = hindrances
            data = downgrade_request.encode(order._replace(hindrances=hindrances))
            self._write(Opcode.SET_DATA, SetDataRequest(ORDER, data, version=-1).encode())
