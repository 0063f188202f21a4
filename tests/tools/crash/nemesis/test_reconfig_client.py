"""The reconfig client requests one change at a time, until the membership matches its target."""

from collections.abc import Callable
from random import Random

import pytest

from tools.crash.nemesis.reconfig_client import OBSERVER, VOTER, ReconfigClient
from tools.harness.checkers.history import Call, RequestRecord, RunHistory
from tools.harness.clients.client import ClientState, ClientWorld, ConnectionHandler, RecordingClient, Transport
from zkstore.protocol import jute
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest

SPEC = "127.0.0.1:2888:3888"
REFUSED = -13


class World(ClientWorld):
    """A world without servers, in which timers fire when the test says so."""

    def __init__(self) -> None:
        self.due: list[Callable[[], None]] = []

    @property
    def now_us(self) -> int:
        return 0

    def connect(self, server_id: int, handler: ConnectionHandler) -> Transport:
        raise AssertionError("no connection is needed")

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        self.due.append(action)


class Harness:
    """A reconfig client whose replies come from the test."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.requests: list[tuple[int, RequestRecord | None]] = []
        self._history = RunHistory(report_us=0)
        self._channel = self._history.connected(1, 1, b"p", 1, 0, 0)
        monkeypatch.setattr(
            RecordingClient, "request", lambda _, opcode, record: self.requests.append((opcode, record))
        )
        monkeypatch.setattr(RecordingClient, "is_connected", property(lambda _: True))
        self.world = World()
        self.reconfig_client = ReconfigClient(
            self.world,
            self._history,
            Random(1),
            (1, 2, 3),
            lambda server_id, role: f"server.{server_id}={SPEC}:{role};2181",
            timeout_ms=4_000,
        )

    def shows(self, *members: tuple[int, str], version: int = 7) -> None:
        """Reply to the client's read with these members."""
        lines = [f"server.{server_id}={SPEC.replace('127', str(server_id))}:{role};2181" for server_id, role in members]
        self._answer(Opcode.GET_DATA, 0, jute.buffer("\n".join([*lines, f"version={version:x}"]).encode()))

    def refuses(self) -> None:
        """Refuse the last reconfig."""
        self._answer(Opcode.RECONFIG, REFUSED, b"")

    def _answer(self, opcode: int, code: int, body: bytes) -> None:
        call = Call(self._channel, 1, opcode, None, 0, 0)
        self._history.replied(call, 1, code, body, 0)
        self.reconfig_client.replied(call)

    def fire_timers(self) -> None:
        due, self.world.due = self.world.due, []
        for action in due:
            action()


ALL = ((1, VOTER), (2, VOTER), (3, VOTER))


@pytest.fixture
def harness(monkeypatch: pytest.MonkeyPatch) -> Harness:
    made = Harness(monkeypatch)
    made.reconfig_client.connected()
    assert [opcode for opcode, _ in made.requests] == [Opcode.GET_DATA]
    made.requests.clear()
    return made


def test_it_only_polls_while_the_membership_matches_the_target(harness: Harness) -> None:
    assert not harness.reconfig_client.is_at_target
    harness.shows(*ALL)
    assert harness.reconfig_client.is_at_target
    harness.fire_timers()
    assert [opcode for opcode, _ in harness.requests] == [Opcode.GET_DATA]


def test_additions_come_before_removals(harness: Harness) -> None:
    del harness.reconfig_client.wanted[3]
    harness.reconfig_client.wanted[4] = OBSERVER
    harness.shows(*ALL)
    joining = f"server.4={SPEC}:{OBSERVER};2181"
    assert harness.requests == [(Opcode.RECONFIG, ReconfigRequest(joining, None, None, 7))]
    harness.shows(*ALL, (4, OBSERVER), version=9)
    assert harness.requests[1:] == [(Opcode.RECONFIG, ReconfigRequest(None, "3", None, 9))]
    harness.shows((1, VOTER), (2, VOTER), (4, OBSERVER))
    assert harness.reconfig_client.is_at_target
    assert harness.reconfig_client.is_member(4)
    assert not harness.reconfig_client.is_member(3)


def test_an_observer_is_made_a_voter(harness: Harness) -> None:
    harness.reconfig_client.wanted[4] = VOTER
    harness.shows(*ALL, (4, OBSERVER))
    assert harness.requests == [(Opcode.RECONFIG, ReconfigRequest(f"server.4={SPEC}:{VOTER};2181", None, None, 7))]


def test_after_a_refusal_it_rereads_and_retries(harness: Harness) -> None:
    del harness.reconfig_client.wanted[3]
    harness.shows(*ALL)
    harness.refuses()
    harness.fire_timers()
    harness.shows(*ALL)
    assert [opcode for opcode, _ in harness.requests] == [Opcode.RECONFIG, Opcode.GET_DATA, Opcode.RECONFIG]


def test_it_sends_nothing_after_it_is_stopped(harness: Harness) -> None:
    harness.reconfig_client.rest()
    del harness.reconfig_client.wanted[3]
    harness.shows(*ALL)
    harness.fire_timers()
    assert harness.requests == []


def test_a_poll_scheduled_on_a_lost_connection_is_not_duplicated(harness: Harness) -> None:
    harness.shows(*ALL)
    harness.reconfig_client.lost()
    harness.reconfig_client.connected()
    harness.fire_timers()
    assert [opcode for opcode, _ in harness.requests] == [Opcode.GET_DATA]


def test_an_expired_session_is_replaced(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[ClientState] = []
    monkeypatch.setattr(RecordingClient, "start", lambda client: started.append(client.state))
    harness.reconfig_client.expired()
    harness.fire_timers()
    assert started == [ClientState.DISCONNECTED]
