"""Three servers that follow a fake Apache leader, and the steps of their takeover."""

import socket
import ssl
from collections.abc import Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import trio

from tests.authority import Authority
from tests.server.cluster.apache_voter import Voter
from tests.waiting import wait_until
from tools.harness.fake_apache.ensemble import Ensemble
from zkstore.server.takeover import rpc
from zkstore.server.takeover.participant_state import Place, TakeoverRequest
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.server import Server

NAME = "0123456789abcdef" * 2
HOLD_MS = 60_000


class Participants:
    """The new servers, the fake leader of each, and the election ports of the old voters."""

    def __init__(self, path: Path, stack: ExitStack, *, speak_tls: bool = False, **settings: object) -> None:
        self.ensemble = Ensemble(11)
        self.ensemble.run(40)
        self.voters = [Voter(self.ensemble) for _ in range(3)]
        for voter in self.voters:
            voter.lock = self.voters[0].lock
            stack.callback(voter.close)
        self.held = [socket.create_server(("127.0.0.1", port), backlog=1 << 10) for port in free_ports(2)]
        for listener in self.held:
            stack.callback(listener.close)
        ports = free_ports(9)
        lines = [
            f"server.{number}=127.0.0.1:{ports[number - 1]}:{ports[number + 2]}"
            + ("" if speak_tls else f";127.0.0.1:{ports[number + 5]}")
            for number in (1, 2, 3)
        ]
        self.tls: ssl.SSLContext | None = None
        if speak_tls:
            authority = Authority(path / "tls")
            settings |= {
                "client_port": -1,
                "secure_client_port": 0,
                "tls_certificate_file": authority.server_file,
                "tls_ca_file": authority.ca_file,
            }
            self.tls = ssl.create_default_context(cafile=str(authority.ca_file))
            self.tls.load_cert_chain(authority.client("operator"))
        self.servers = [
            stack.enter_context(
                Server(
                    path / str(number),
                    server_id=number,
                    lines=lines,
                    observe=voter.address,
                    tick_ms=3_000,
                    **settings,
                )
            )
            for number, voter in enumerate(self.voters, 1)
        ]
        places: tuple[Place, ...] = tuple(("127.0.0.1", each.getsockname()[1]) for each in self.held)
        clients: tuple[Place, ...] = tuple(("127.0.0.1", each.port) for each in self.servers)
        self.order = TakeoverRequest(NAME, self.ensemble.epoch, places, HOLD_MS, 1_700_000_000_000, clients)

    def tell(self, server: Server, verb: str, **fields: Any) -> Mapping[str, Any]:
        """Send a request to a server, and return its report."""
        message = {"verb": verb, "name": NAME, "tokens": [server.run(lambda service: service.token)], **fields}
        return trio.run(partial(rpc.call, "127.0.0.1", server.port, message, self.tls))

    def reach(self, stage: str) -> list[Mapping[str, Any]]:
        """Wait until all servers report this stage."""
        wait_until(lambda: all(self.tell(each, "status")["stage"] == stage for each in self.servers))
        return [self.tell(each, "status") for each in self.servers]

    def arm(self) -> int:
        """Advance until the servers need no further request. Return the last zxid of the old history."""
        for server in self.servers:
            assert self.tell(server, "prepare", order=self.order)["stage"] == "prepared"
        wait_until(lambda: all(self.tell(each, "status")["sees"] == 2 for each in self.servers))
        for voter in self.voters:
            voter.are_stopped = True
        with self.voters[0].lock:
            self.ensemble.run(5)
        for server in self.servers:
            self.tell(server, "ask")
        end_zxid = min(report["barrier_zxid"] for report in self.reach("passed"))
        for server in self.servers:
            self.tell(server, "arm", after_zxid=end_zxid)
        self.reach("armed")
        return int(end_zxid)

    def take_over(self) -> None:
        """End the old voters, and wait until the new ensemble serves."""
        self.arm()
        for listener in self.held:
            listener.close()
        wait_until(lambda: sorted(server.mode for server in self.servers) == ["follower", "follower", "leader"])
