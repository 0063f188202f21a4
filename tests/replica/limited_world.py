"""A replica whose clients have limits."""

from collections.abc import Iterator
from itertools import count
from typing import Any

from tests.replica.client import Client
from tests.replica.world import World
from zkstore.model import client_limits
from zkstore.model.client_limits import LIMITS, Action
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.replica import server_writes
from zkstore.replica.limit_enforcer import LimitEnforcer

STEP_MS = 5


class LimitedWorld(World):
    """A world with an enforcer, whose timers run as in a server."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.enforcer = LimitEnforcer(self.replica)
        self._names: Iterator[int] = count()

    def as_super(self, opcode: int, body: bytes) -> None:
        server_writes.write(self.replica, opcode, body)
        self.run_disk()
        self.enforcer.tick()
        self.run_disk()

    def store(self, data: bytes) -> bytes:
        path = LIMITS + b"/%d" % next(self._names)
        self.as_super(Opcode.CREATE, CreateRequest(LIMITS, b"", SUPER_ACL, 0).encode())
        self.as_super(Opcode.CREATE, CreateRequest(path, data, SUPER_ACL, 0).encode())
        return path

    def impose(self, target: object, rate: float | None = None, action: Action = Action.LIMIT, **more: int) -> bytes:
        return self.store(encoded(target, rate, action, **more))

    def run(self, by_ms: int, *clients: Client, step_ms: int = STEP_MS) -> list[list[int]]:
        """Let time pass, and return the xids of each client's replies."""
        xids: list[list[int]] = [[] for _ in clients]
        for _ in range(by_ms // step_ms):
            self.pass_time(step_ms)
            self.enforcer.tick()
            self.enforcer.release()
            self.run_disk()
            for client, got in zip(clients, xids, strict=True):
                got += [reply.xid for reply in client.replies()]
        return xids


def encoded(target: object, rate: float | None, action: Action = Action.LIMIT, **more: int) -> bytes:
    return client_limits.encode(client_limits.parse(action, {"target": target, "rate": rate, **more}, "me"))
