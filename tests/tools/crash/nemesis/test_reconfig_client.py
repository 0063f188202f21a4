"""The reconfig client requests one change at a time, until the membership matches its target."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from tools.crash.nemesis.reconfig_client import OBSERVER, VOTER, Admin
from tools.harness.checkers.history import Call, RequestRecord, RunHistory
from tools.harness.clients.client import CheckedClient, ClientState, ClientWorld, Ear, Transport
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

    def connect(self, server_id: int, ear: Ear) -> Transport:
        raise AssertionError("no connection is needed")

    def call_at(self, time_us: int, action: Callable[[], None]) -> None:
        self.due.append(action)


class Played:
    """A reconfig client whose replies come from the test."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[tuple[int, RequestRecord | None]] = []
        self._history = RunHistory(report_us=0)
        self._channel = self._history.welcomed(1, 1, b"p", 1, 0, 0)
        monkeypatch.setattr(CheckedClient, "request", lambda _, opcode, record: self.asked.append((opcode, record)))
        monkeypatch.setattr(CheckedClient, "is_at_work", property(lambda _: True))
        self.world = World()
        self.admin = Admin(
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
        self._history.answered(call, 1, code, body, 0)
        self.admin.answered(call)

    def time_goes(self) -> None:
        due, self.world.due = self.world.due, []
        for action in due:
            action()


ALL = ((1, VOTER), (2, VOTER), (3, VOTER))


@pytest.fixture
def played(monkeypatch: pytest.MonkeyPatch) -> Played:
    made = Played(monkeypatch)
    made.admin.connected()
    assert [opcode for opcode, _ in made.asked] == [Opcode.GET_DATA]
    made.asked.clear()
    return made


def test_it_only_polls_while_the_membership_matches_the_target(played: Played) -> None:
    assert not played.admin.is_content
    played.shows(*ALL)
    assert played.admin.is_content
    played.time_goes()
    assert [opcode for opcode, _ in played.asked] == [Opcode.GET_DATA]


def test_additions_come_before_removals(played: Played) -> None:
    del played.admin.wanted[3]
    played.admin.wanted[4] = OBSERVER
    played.shows(*ALL)
    joining = f"server.4={SPEC}:{OBSERVER};2181"
    assert played.asked == [(Opcode.RECONFIG, ReconfigRequest(joining, None, None, 7))]
    played.shows(*ALL, (4, OBSERVER), version=9)
    assert played.asked[1:] == [(Opcode.RECONFIG, ReconfigRequest(None, "3", None, 9))]
    played.shows((1, VOTER), (2, VOTER), (4, OBSERVER))
    assert played.admin.is_content
    assert played.admin.is_member(4)
    assert not played.admin.is_member(3)


def test_an_observer_is_made_a_voter(played: Played) -> None:
    played.admin.wanted[4] = VOTER
    played.shows(*ALL, (4, OBSERVER))
    assert played.asked == [(Opcode.RECONFIG, ReconfigRequest(f"server.4={SPEC}:{VOTER};2181", None, None, 7))]


def test_after_a_refusal_it_rereads_and_retries(played: Played) -> None:
    del played.admin.wanted[3]
    played.shows(*ALL)
    played.refuses()
    played.time_goes()
    played.shows(*ALL)
    assert [opcode for opcode, _ in played.asked] == [Opcode.RECONFIG, Opcode.GET_DATA, Opcode.RECONFIG]


def test_it_sends_nothing_after_it_is_stopped(played: Played) -> None:
    played.admin.rest()
    del played.admin.wanted[3]
    played.shows(*ALL)
    played.time_goes()
    assert played.asked == []


def test_a_poll_scheduled_on_a_lost_connection_is_not_duplicated(played: Played) -> None:
    played.shows(*ALL)
    played.admin.lost()
    played.admin.connected()
    played.time_goes()
    assert [opcode for opcode, _ in played.asked] == [Opcode.GET_DATA]


def test_an_expired_session_is_replaced(played: Played, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[ClientState] = []
    monkeypatch.setattr(CheckedClient, "start", lambda client: started.append(client.state))
    played.admin.expired()
    played.time_goes()
    assert started == [ClientState.AWAY]
