"""The startup warning about a peer port that admits more than the ensemble's servers."""

import logging
from dataclasses import replace
from pathlib import Path

import pytest

from zkstore.consensus import membership
from zkstore.net.listeners import Encryption, listen
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.tls.certificates import TlsSettings
from zkstore.server.access import peer_access
from zkstore.server.config.ensemble_config import EnsembleConfig

SECRET = EnsembleSecret(("0123456789abcdef",))
STRICT = TlsSettings(Path("server.pem"), checks_names=True, checks_callers=True)
LINES = membership.parse("server.1=zk1:2888:3888")
OPTIONAL = EnsembleSecret(SECRET.texts, is_optional=True)


@pytest.mark.parametrize(
    ("host", "encryption", "secret", "said"),
    [
        ("0.0.0.0", Encryption.NONE, None, "anybody who reaches the port for other servers ("),
        ("0.0.0.0", Encryption.EITHER, None, "anybody who reaches the port for other servers ("),
        ("127.0.0.1", Encryption.NONE, None, ""),
        ("0.0.0.0", Encryption.TLS, None, ""),
        ("0.0.0.0", Encryption.NONE, SECRET, ""),
        ("0.0.0.0", Encryption.NONE, OPTIONAL, "so anybody who reaches the port"),
        ("127.0.0.1", Encryption.NONE, OPTIONAL, "so anybody who reaches the port"),
        (
            "127.0.0.1",
            Encryption.TLS,
            OPTIONAL,
            "so anybody who has a certificate from the servers' authority and reaches",
        ),
    ],
)
def test_the_warning_says_in_one_line_who_is_admitted(
    caplog: pytest.LogCaptureFixture, host: str, encryption: Encryption, secret: EnsembleSecret | None, said: str
) -> None:
    caplog.set_level(logging.INFO)
    listeners = listen(host, 0, None, encryption)
    tls = None if encryption is Encryption.NONE else STRICT
    config = EnsembleConfig(1, LINES, encryption=encryption, tls=tls, secret=secret)
    peer_access.warn_if_open(config, listeners)
    listeners[0].socket.close()
    assert [said in record.getMessage() for record in caplog.records] == [True] * bool(said)
    assert not any(SECRET.texts[0] in record.getMessage() for record in caplog.records)


@pytest.mark.parametrize(
    ("tls", "admits_non_members", "secret", "is_said"),
    [
        (STRICT, False, None, False),
        (STRICT, True, None, True),
        (STRICT, True, SECRET, False),
        (replace(STRICT, checks_callers=False), False, None, True),
    ],
)
def test_the_warning_says_when_certificates_are_not_enough(
    caplog: pytest.LogCaptureFixture,
    tls: TlsSettings,
    admits_non_members: bool,
    secret: EnsembleSecret | None,
    is_said: bool,
) -> None:
    listeners = listen("0.0.0.0", 0, None, Encryption.TLS)
    config = EnsembleConfig(1, LINES, encryption=Encryption.TLS, tls=tls, secret=secret)
    peer_access.warn_if_open(config, listeners, admits_non_members=admits_non_members)
    listeners[0].socket.close()
    found = ["or have an authority that issues" in record.getMessage() for record in caplog.records]
    assert found == [True] * is_said


@pytest.mark.parametrize(
    ("tls", "secret", "reconfig_enabled", "may_come"),
    [
        (None, None, False, True),
        (STRICT, None, False, False),
        (STRICT, SECRET, False, True),
        (STRICT, OPTIONAL, False, False),
        (STRICT, None, True, True),
        (replace(STRICT, checks_callers=False), None, False, True),
    ],
)
def test_servers_that_no_line_names_may_come_unless_names_are_all_that_protects(
    tls: TlsSettings | None, secret: EnsembleSecret | None, reconfig_enabled: bool, may_come: bool
) -> None:
    encryption = Encryption.NONE if tls is None else Encryption.TLS
    config = EnsembleConfig(1, LINES, encryption=encryption, tls=tls, secret=secret)
    assert peer_access.admits_non_members(config, reconfig_enabled=reconfig_enabled) is may_come
