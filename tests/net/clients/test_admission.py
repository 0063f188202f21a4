"""At the connection limit, dead connections are evicted to admit a new one."""

import contextlib
import logging
import socket
from collections.abc import Iterator

import pytest

from tests.net.conftest import Caller, MakeWorld, World
from tests.waiting import wait_until
from tools.harness.raw_client import connect_request, create, request
from zkstore.net import tcp_state
from zkstore.protocol.opcodes import XID_PING, Opcode

_TCP_REPAIR = 19  # linux/tcp.h


def vanish(caller: Caller) -> None:
    """Close without sending FIN or RST, like a machine that loses power and reboots."""
    try:
        caller.socket.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, 1)
    except OSError:
        pytest.skip("only root can close a socket without telling the other side")
    caller.socket.close()


def is_served(caller: Caller) -> bool:
    with contextlib.suppress(OSError):
        caller.say(request(XID_PING, Opcode.PING))
        return len(caller.replies()) == 1
    return False


@pytest.fixture
def world(make_world: MakeWorld) -> World:
    return make_world(connections_per_address_max=3)


@pytest.fixture
def silences(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[int, int]]:
    """Yield a dict in which the test sets how long the client at each port has been silent."""
    found: dict[int, int] = {}
    monkeypatch.setattr(tcp_state, "silence_ms", lambda sock: found.get(sock.getpeername()[1], 0))
    yield found


def test_the_longest_silent_connection_is_evicted_and_keeps_its_session(
    world: World, silences: dict[int, int], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    callers = [world.join() for _ in range(3)]  # 20 s each
    for caller, silence_ms in zip(callers, (14_000, 19_000, 13_000), strict=True):
        silences[caller.socket.getsockname()[1]] = silence_ms
    late = world.join()
    assert [is_served(caller) for caller in (*callers, late)] == [True, False, True, True]
    assert callers[1].session_id in world.replica.tree.sessions
    assert "closed: its client is gone, and a new client from the same address needs the slot" in caplog.text


def test_an_active_connection_is_not_evicted(world: World, silences: dict[int, int]) -> None:
    callers = [world.join() for _ in range(3)]
    for caller in callers:
        silences[caller.socket.getsockname()[1]] = 13_000
    assert world.call().is_hung_up_on
    assert all(map(is_served, callers))


def test_a_connection_that_only_waits_to_be_closed_needs_no_slot(world: World) -> None:
    callers = [world.join() for _ in range(3)]
    callers[0].say(request(1, Opcode.CLOSE_SESSION))
    assert len(world.port.clients) == 3, "the server waits for the client to close"
    assert is_served(world.join())
    assert all(map(is_served, callers[1:]))


def test_a_client_that_disconnected_with_a_write_in_flight_needs_no_slot(world: World) -> None:
    callers = [world.join() for _ in range(3)]
    world.holds_disk = True
    callers[0].say(create(1, b"/n"))
    callers[0].hang_up()
    assert not world.call().is_hung_up_on


def test_vanished_clients_are_detected_when_a_new_one_waits(world: World) -> None:
    callers = [world.join() for _ in range(3)]
    vanish(callers[0])
    vanish(callers[1])
    assert world.call().is_hung_up_on

    def are_found() -> bool:
        world.turn()
        return len(world.port.clients) <= 1

    wait_until(are_found)
    pending = [world.call(), world.call()]
    for late in pending:
        late.say(connect_request())
        assert len(late.frames()) == 1
    assert is_served(callers[2])


def test_many_refusals_do_not_cost_a_scan_each(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(3):
        world.join()
    looks: list[socket.socket] = []
    monkeypatch.setattr(tcp_state, "silence_ms", lambda sock: looks.append(sock) or 0)
    for _ in range(20):
        assert world.call().is_hung_up_on
    assert len(looks) == 3
    world.pass_time(200)
    world.call()
    assert len(looks) == 6


def test_probes_end_once_a_client_has_sent_a_request_or_has_survived_them(world: World) -> None:
    def probed() -> list[int]:
        return [each.socket.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) for each in world.port.clients.values()]

    callers = [world.join() for _ in range(3)]
    assert world.call().is_hung_up_on
    assert is_served(callers[0])
    world.pass_time(1_000)
    assert list(map(bool, probed())) == [False, True, True]
    world.pass_time(tcp_state.PROBE_MS)
    assert not any(probed())
