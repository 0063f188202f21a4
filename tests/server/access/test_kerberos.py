"""The steps of a log-in by Kerberos, with a stand-in for the library."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from zkstore.common.gssapi import GssError
from zkstore.errors import AuthFailedError
from zkstore.server.access import kerberos
from zkstore.server.access.kerberos import KerberosLogIn


class StandIn:
    """Answers tickets as told, and guards messages by a letter before them."""

    initiator = "alice@EXAMPLE.ORG"

    def __init__(self, responses: Sequence[bytes]) -> None:
        self._answers = list(responses)

    @property
    def is_complete(self) -> bool:
        return not self._answers

    def step(self, token: bytes) -> bytes:
        if token != b"ticket":
            raise GssError("no ticket")
        return self._answers.pop(0)

    def wrap(self, message: bytes) -> bytes:
        return b"w" + message

    def unwrap(self, token: bytes) -> bytes:
        if not token.startswith(b"w"):
            raise GssError("not guarded")
        return token[1:]


def log_in(monkeypatch: pytest.MonkeyPatch, *responses: bytes) -> KerberosLogIn:
    monkeypatch.setattr(kerberos, "AcceptingContext", lambda credential: StandIn(responses))
    return KerberosLogIn(None, str.lower)  # type: ignore[arg-type]


def test_a_ticket_is_answered_then_guards_are_declined(monkeypatch: pytest.MonkeyPatch) -> None:
    attempt = log_in(monkeypatch, b"proof")
    assert attempt.step(b"ticket") == b"proof"
    assert attempt.step(b"") == b"w\1\0\0\0"
    assert attempt.user is None
    assert attempt.step(b"w\1\0\0\0root") is None
    assert attempt.user == "alice@example.org"


def test_without_a_proof_to_send_the_guards_follow_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert log_in(monkeypatch, b"").step(b"ticket") == b"w\1\0\0\0"


@pytest.mark.parametrize("last", [b"", b"\1\0\0\0", b"w", b"w\2\0\0\0", b"w\4\0\0\0"])
def test_who_asks_for_a_guard_or_answers_without_one_fails(monkeypatch: pytest.MonkeyPatch, last: bytes) -> None:
    attempt = log_in(monkeypatch, b"proof")
    attempt.step(b"ticket")
    attempt.step(b"")
    with pytest.raises(AuthFailedError):
        attempt.step(last)
    assert attempt.user is None


def test_a_log_in_that_has_ended_goes_no_further(monkeypatch: pytest.MonkeyPatch) -> None:
    attempt = log_in(monkeypatch, b"")
    attempt.step(b"ticket")
    attempt.step(b"w\1\0\0\0")
    with pytest.raises(AuthFailedError):
        attempt.step(b"w\1\0\0\0")


def test_a_false_ticket_fails_and_the_log_says_why(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    with pytest.raises(AuthFailedError):
        log_in(monkeypatch, b"proof").step(b"other")
    assert "a client failed to log in by Kerberos: no ticket" in caplog.text
