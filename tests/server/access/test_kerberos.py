"""The steps of a Kerberos login, with a fake GSSAPI library."""

from collections.abc import Sequence
from pathlib import Path
from unittest.mock import Mock

import pytest

from zkstore.common.gssapi import GssError
from zkstore.errors import AuthFailedError
from zkstore.server.access import kerberos
from zkstore.server.access.kerberos import KerberosLogIn
from zkstore.server.config.config import Config


class FakeContext:
    """Responds to tickets as scripted, and wraps a message by prefixing a letter."""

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
    monkeypatch.setattr(kerberos, "AcceptingContext", lambda credential: FakeContext(responses))
    return KerberosLogIn(None, str.lower)  # type: ignore[arg-type]


def test_a_ticket_is_answered_and_then_security_layers_are_declined(monkeypatch: pytest.MonkeyPatch) -> None:
    attempt = log_in(monkeypatch, b"proof")
    assert attempt.step(b"ticket") == b"proof"
    assert attempt.step(b"") == b"w\1\0\0\0"
    assert attempt.user is None
    assert attempt.step(b"w\1\0\0\0root") is None
    assert attempt.user == "alice@example.org"


def test_without_a_token_to_send_the_security_layers_follow_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert log_in(monkeypatch, b"").step(b"ticket") == b"w\1\0\0\0"


@pytest.mark.parametrize("last", [b"", b"\1\0\0\0", b"w", b"w\2\0\0\0", b"w\4\0\0\0"])
def test_asking_for_a_security_layer_or_responding_unwrapped_fails(
    monkeypatch: pytest.MonkeyPatch, last: bytes
) -> None:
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


def test_a_login_fails_once_the_servers_keys_are_gone_and_the_log_says_why(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    monkeypatch.setattr(kerberos, "gssapi", Mock())
    monkeypatch.setattr(kerberos, "Credential", Mock())
    users = Mock()
    begin = kerberos.log_in_factory(users, Config(data_dir=tmp_path))
    users.keys = None
    with pytest.raises(AuthFailedError):
        begin()
    assert "the users file names no Kerberos keys" in caplog.text
