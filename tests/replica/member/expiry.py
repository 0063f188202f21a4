"""Lets time pass in an ensemble until a session ends."""

from collections.abc import Callable

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble
from zkstore.protocol.opcodes import XID_PING, Opcode


def ms_until(ensemble: Ensemble, condition: Callable[[], object], *pinging: Client, limit_ms: int = 20_000) -> int:
    """Let time pass until the condition holds or the limit is reached. The clients ping as real ones do."""
    for waited_ms in range(0, limit_ms, 100):
        if condition():
            return waited_ms
        for client in pinging:
            if waited_ms % (client.timeout_ms // 3) < 100:
                client.request(Opcode.PING, b"", xid=XID_PING)
        ensemble.pass_time(100)
    return limit_ms


def is_gone(ensemble: Ensemble, client: Client) -> bool:
    return any(
        client.session_id not in node.tree.sessions for node in ensemble.nodes.values() if node.replica.role.is_serving
    )
