"""A scripted voter of an Apache ensemble."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tools.harness.fake_apache.ensemble import Ensemble
from tools.harness.fake_apache.leader import Leader
from tools.harness.fake_apache.server import copy_tree
from zkstore.apache import conversion, packets
from zkstore.apache.packets import Packet
from zkstore.server.service import Service
from zkstore.testing.servers.server import Server

_PING_EVERY_S = 0.5
_FILLER = Packet(packets.DIFF, 0, bytes(1 << 12)).encode()  # An observer ignores it.


class Voter:
    """The leader's port for other servers, with one observer at a time. `lock` it to have the ensemble go on; while
    others `are_stopped`, nothing is committed.

    Attributes:
        calls: connections that were made so far.
        kept: txns that the leader can still send one by one.
        hangs_up: the connection is about to end.
        turns_away: no observer is brought in step.
        is_backlogged: data keeps flowing, but no reply arrives, as if the replies were at the end of a long queue.
    """

    def __init__(self, ensemble: Ensemble) -> None:
        self.ensemble = ensemble
        self.lock = threading.Lock()
        self.is_open = True
        self.are_stopped = False
        self.calls = 0
        self.kept = 1
        self.hangs_up = self.turns_away = self.is_backlogged = False
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        while True:
            connection, _ = self._listener.accept()
            with connection:
                if not self.is_open:
                    return
                self.calls += 1
                with suppress(OSError):
                    self._talk(connection)

    def _talk(self, connection: socket.socket) -> None:
        connection.settimeout(0.01)
        leader = Leader(self.ensemble, reads_log=False, kept=self.kept)
        ping_at_s = 0.0
        while self.is_open:
            with suppress(TimeoutError):
                data = connection.recv(1 << 16)
                if not data:
                    return
                if not self.is_backlogged:
                    leader.receive(data)
            if self.is_backlogged:
                connection.sendall(_FILLER)
            with self.lock:
                if self.turns_away and leader.sync_kind:
                    return
                if self.hangs_up:
                    self.hangs_up = False
                    return
                leader.is_stopped = self.are_stopped
                if time.monotonic() >= ping_at_s:
                    ping_at_s = time.monotonic() + _PING_EVERY_S
                    leader.ping()
                connection.sendall(leader.take_output())

    def close(self) -> None:
        self.is_open = False
        with suppress(OSError):
            socket.create_connection(self._listener.getsockname()).close()
        self._thread.join()
        self._listener.close()


@pytest.fixture
def voter() -> Iterator[Voter]:
    ensemble = Ensemble(7)
    ensemble.run(50)
    voter = Voter(ensemble)
    yield voter
    if voter.is_open:
        voter.close()


def records(server: Server) -> dict[bytes, bytes]:
    return server.run(lambda service: dict(service.replica.tree.records))


def is_same(server: Server, ensemble: Ensemble) -> bool:
    return records(server) == dict(conversion.records(copy_tree(ensemble.trees[-1]), lambda _: None))


def forget_stat(service: Service, path: bytes) -> None:
    """Corrupt a znode's stat, as a memory fault might."""
    records = service.replica.tree.records
    records[path] = records[path][:4] + bytes(len(records[path]) - 4)
