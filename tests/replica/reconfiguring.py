"""Builds and sends reconfig requests."""

from tests.replica.client import Client, Reply
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest


def request(
    joining: str | None = None, leaving: str | None = None, members: str | None = None, version: int = -1
) -> bytes:
    return ReconfigRequest(joining, leaving, members, version).encode()


def reconfig(client: Client, *arguments: str | None, **named: object) -> Reply:
    client.request(Opcode.RECONFIG, request(*arguments, **named))  # type: ignore[arg-type]
    client.world.run_disk()
    (reply,) = client.replies()
    return reply


def line(server_id: int, role: str = "participant") -> str:
    return f"server.{server_id}=h{server_id}:2888:3888:{role};2181"
