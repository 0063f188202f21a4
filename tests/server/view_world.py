"""A server view on a replica in memory."""

import select
from pathlib import Path

from tools.harness.raw_client import RawClient, connect_request
from tools.harness.turns import SteppingClock
from zkstore.net.clients.client_port import ClientPort
from zkstore.net.clients.client_socket import PortSettings
from zkstore.net.listeners import listen
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import standalone_member
from zkstore.server.config.config import Config
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.host import Host
from zkstore.server.host.machine import RealMachine, WriterThread
from zkstore.server.host.peers import NoPeers
from zkstore.server.view import ServerView
from zkstore.storage.store import Store


class World:
    """A server that the test drives step by step."""

    def __init__(self, directory: Path) -> None:
        self.store = Store.open(directory)
        tree = self.store.recover().tree
        self.replica = Replica(
            tree,
            ReplicaSettings(),
            now_ms=5_000,
            time_ms=1_000_000,
            last_crc=0,
            clock=SteppingClock(),
            make_password=lambda: bytes(16),
        )
        member = standalone_member(self.replica)
        member.start()
        machine = RealMachine(self.store)
        checkpoints = Checkpoints(tree, machine, checkpoint_txns=1000)
        self.host = Host(member, machine, checkpoints, NoPeers(), WriterThread, machine.open_marker)
        listeners = listen("127.0.0.1", 0, None)
        self.port = ClientPort(
            self.replica,
            listeners,
            PortSettings(),
            clock=lambda: None,
            batching=self.host.batching,
        )
        self.port.add_source(self.host.disk.descriptor, self.host.acknowledge)
        self.client_port = listeners[0].socket.getsockname()[1]
        config = Config(data_dir=directory, client_port=self.client_port)
        self.view = ServerView(config, member, self.store, self.port, self.host.disk.sync_ms, checkpoints)

    def turn(self) -> None:
        """Run until there is nothing to read and nothing is being written."""
        while self.port.turn(may_wait=False) or self.host.disk.is_busy:
            if self.host.disk.is_busy:
                select.select([self.host.disk.descriptor], [], [], 10)

    def join(self) -> RawClient:
        client = RawClient(self.client_port)
        client.send(connect_request())
        self.turn()
        frame = client.receive_frame()
        assert frame is not None
        client.session_id = int.from_bytes(frame[8:16], "big")
        return client

    def close(self) -> None:
        self.port.close()
        self.host.close()
        self.store.close()
