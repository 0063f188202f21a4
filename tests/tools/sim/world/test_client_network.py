"""The client network delivers in order until a connection breaks."""

from random import Random

import pytest

from tools.sim.world.client_network import ClientNetwork, SimulatedSocket
from tools.sim.world.clock import Scheduler

SECOND_US = 1_000_000


class FakeServer:
    """A server that records its events."""

    def __init__(self) -> None:
        self.server_id = 1
        self.life = 7
        self.is_up = self.has_power = True
        self.heard: list[object] = []
        self.socket = 0

    def client_accepted(self, life: int, socket: int) -> None:
        self.heard.append("accepted")
        self.socket = socket

    def client_came(self, life: int, socket: int, data: bytes) -> None:
        assert (life, socket) == (self.life, self.socket)
        self.heard.append(data)

    def client_broke(self, life: int, socket: int) -> None:
        self.heard.append("broke")


class FakeClient:
    def __init__(self) -> None:
        self.heard: list[object] = []

    def received(self, data: bytes) -> None:
        self.heard.append(data)

    def closed(self) -> None:
        self.heard.append("closed")


class Bench:
    def __init__(self) -> None:
        self.scheduler = Scheduler()
        self.client_network = ClientNetwork(self.scheduler, Random(1))
        self.server, self.listener = FakeServer(), FakeClient()
        self.client_network.join(self.server)

    def connect(self) -> SimulatedSocket:
        return self.client_network.connect(1, self.listener)

    def wait(self, us: int = SECOND_US) -> None:
        self.scheduler.run(self.scheduler.now_us + us, lambda: False)


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_bytes_arrive_in_order_including_those_sent_while_connecting(bench: Bench) -> None:
    socket = bench.connect()
    sent = [b"%d" % number for number in range(50)]
    for data in sent[:25]:
        socket.send(data)
    bench.wait()
    for data in sent[25:]:
        socket.send(data)
    bench.wait()
    assert bench.server.heard == ["accepted", *sent]


def test_replies_arrive_in_order_before_the_close(bench: Bench) -> None:
    bench.connect()
    bench.wait()
    for data in (b"a", b"b", b"c"):
        bench.client_network.send_to_client(bench.server.socket, data)
    bench.client_network.hang_up(bench.server.socket)
    bench.client_network.send_to_client(bench.server.socket, b"late")
    bench.wait()
    assert bench.listener.heard == [b"a", b"b", b"c", "closed"]


def test_a_clients_close_arrives_after_all_its_data(bench: Bench) -> None:
    socket = bench.connect()
    socket.send(b"a")
    socket.close()
    socket.send(b"late")
    bench.wait()
    assert bench.server.heard == []
    socket = bench.connect()
    bench.wait()
    socket.send(b"a")
    socket.close()
    bench.wait()
    assert bench.server.heard == ["accepted", b"a", "broke"]
    assert bench.listener.heard == []


def test_a_server_that_is_down_refuses_connections(bench: Bench) -> None:
    bench.server.is_up = False
    bench.connect()
    bench.wait()
    assert bench.listener.heard == ["closed"]


def test_a_server_without_power_is_silent_until_it_is_back(bench: Bench) -> None:
    bench.server.has_power = False
    bench.connect().send(b"a")
    bench.wait()
    assert (bench.listener.heard, bench.server.heard) == ([], [])
    bench.server.has_power = True
    bench.wait()
    assert bench.server.heard == ["accepted", b"a"]


def test_blocked_data_is_delayed(bench: Bench) -> None:
    socket = bench.connect()
    bench.wait()
    bench.client_network.block(1)
    socket.send(b"up")
    bench.client_network.send_to_client(bench.server.socket, b"down")
    bench.wait()
    assert (bench.listener.heard, bench.server.heard) == ([], ["accepted"])
    bench.client_network.unblock(1)
    bench.wait()
    assert (bench.listener.heard, bench.server.heard) == ([b"down"], ["accepted", b"up"])


def test_healing_removes_all_blocks(bench: Bench) -> None:
    bench.client_network.block(1)
    bench.client_network.block(1)
    bench.client_network.heal()
    bench.connect()
    bench.wait()
    assert bench.server.heard == ["accepted"]


def test_a_cut_loses_data_in_flight_and_notifies_both_ends(bench: Bench) -> None:
    socket = bench.connect()
    bench.wait()
    socket.send(b"lost")
    bench.client_network.send_to_client(bench.server.socket, b"lost")
    assert bench.client_network.cut(1, 1.0) == 1
    bench.wait()
    assert (bench.listener.heard, bench.server.heard) == (["closed"], ["accepted", "broke"])
    assert bench.client_network.cut(1, 1.0) == 0


def test_a_process_that_ends_closes_its_connections(bench: Bench) -> None:
    bench.connect()
    bench.wait()
    bench.client_network.send_to_client(bench.server.socket, b"last")
    bench.client_network.on_server_crash(1, bench.server.life, is_power=False)
    bench.wait()
    assert bench.listener.heard == [b"last", "closed"]


def test_after_a_power_cut_the_restarted_server_resets_old_connections(bench: Bench) -> None:
    socket = bench.connect()
    bench.wait()
    bench.client_network.send_to_client(bench.server.socket, b"lost")
    bench.client_network.on_server_crash(1, bench.server.life, is_power=True)
    bench.server.life += 1
    bench.wait()
    assert bench.listener.heard == []
    socket.send(b"hello?")
    bench.wait()
    assert (bench.listener.heard, bench.server.heard) == (["closed"], ["accepted"])


@pytest.mark.parametrize("has_process_ended", [False, True])
def test_a_power_cut_loses_what_a_closed_connection_has_not_delivered(bench: Bench, has_process_ended: bool) -> None:
    socket = bench.connect()
    bench.wait()
    bench.client_network.block(1)
    bench.client_network.send_to_client(bench.server.socket, b"lost")
    if has_process_ended:
        bench.client_network.on_server_crash(1, bench.server.life, is_power=False)
        bench.server.life += 1
    else:
        bench.client_network.hang_up(bench.server.socket)
    bench.wait()
    bench.client_network.on_server_crash(1, bench.server.life, is_power=True)
    bench.server.life += 1
    bench.client_network.unblock(1)
    bench.wait()
    assert bench.listener.heard == []
    socket.send(b"hello?")
    bench.wait()
    assert bench.listener.heard == ["closed"]
