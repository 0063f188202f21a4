"""Answers the four-letter word `hlth` at the client port, for `zkstore status` when that cannot use an HTTP port.

Like `srvr`, the word needs no entry in the whitelist, and tells anybody the servers' states. Only the server's owner,
who sends the token from the data directory, also sees hosts, files and figures. If the whitelist is `*`, everybody
sees those too.
"""

from __future__ import annotations

import json
import logging
from typing import Any, Final, NamedTuple

import trio

from zkstore.errors import ProtocolError
from zkstore.model.acl import SUPER
from zkstore.net import locality
from zkstore.replica.connection import ClientConnection
from zkstore.replica.waiting import ConnectionState
from zkstore.server.health.facts import REPORT, TEST_DISKS, WORD
from zkstore.server.view import ServerView
lazy from zkstore.server.reports import ensemble_reports, health_reports

logger = logging.getLogger(__name__)

_LINE_BYTES_MAX: Final = 256
_PAUSE_S: Final = 0.05
_WAITING_MAX: Final = 256


class _Question(NamedTuple):
    """Whether the caller is the server's owner, and whether the leader should first test the disks by an empty txn."""

    is_from_owner: bool
    tests_disks: bool


class HealthWord:
    """Answers the word. Callers with the same question share one round of queries, so a flood costs members little."""

    def __init__(self, view: ServerView, token: str) -> None:
        self._view = view
        self._token = token
        questions = [
            _Question(is_from_owner, tests_disks) for is_from_owner in (False, True) for tests_disks in (False, True)
        ]
        self._waiting: dict[_Question, list[ClientConnection]] = {each: [] for each in questions}
        self._is_asked = {each: trio.Event() for each in questions}
        view.member.replica.words[WORD.encode()] = self._receive
        view.reporters[REPORT] = _report

    def _receive(self, connection: ClientConnection, following: bytes) -> None:
        if len(following) > _LINE_BYTES_MAX:
            raise ProtocolError(f"the line after {WORD} is too long")
        if following.endswith(b"\n"):
            words = following.decode(errors="replace").split()
            host, _ = connection.peer
            question = _Question(
                is_from_owner=locality.is_owner(self._token, words, host), tests_disks=TEST_DISKS in words
            )
            if len(self._waiting[question]) >= _WAITING_MAX:
                raise ProtocolError(f"too many connections wait for the reply to {WORD}")
            connection.state = ConnectionState.REPORTING
            self._waiting[question].append(connection)
            self._is_asked[question].set()

    async def run(self) -> None:
        """Answer until cancelled."""
        async with trio.open_nursery() as nursery:
            for question in self._waiting:
                nursery.start_soon(self._answer_all, question)

    async def _answer_all(self, question: _Question) -> None:
        while True:
            await self._is_asked[question].wait()
            connections = self._waiting[question]
            self._is_asked[question] = trio.Event()
            self._waiting[question] = []

            try:
                reply = await self._reply(question)
            except Exception:  # A failure in a report must not stop the server.
                logger.exception("the four-letter word %s failed", WORD)
                reply = b"\n"

            for connection in connections:
                if connection.state is ConnectionState.REPORTING:
                    connection.send_frame(reply)
                    connection.end(None)
            self._view.port.settle()
            await trio.sleep(_PAUSE_S)

    async def _reply(self, question: _Question) -> bytes:
        view = self._view
        sees_all = question.is_from_owner or "*" in view.config().four_letter_words
        rights = ensemble_reports.rights_of(view, "0.0.0.0", (SUPER,) if question.is_from_owner else ())
        found = await health_reports.gather(view, rights, with_figures=sees_all, tests_disks=question.tests_disks)
        for each in found:
            if each["is_own"] and "figures" in each:
                figures = each["figures"]
                figures["connections"] = max(0, figures["connections"] - 1)  # Leave out the caller's connection.
        return json.dumps({"servers": found if sees_all else health_reports.public(found)}).encode() + b"\n"


async def _report(*arguments: Any) -> dict[str, Any]:
    return await health_reports.report(*arguments)
