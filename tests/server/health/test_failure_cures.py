"""Servers of all releases choose a cure by the words of each other's reasons, so a rewording must keep those words."""

from __future__ import annotations

import errno
import ssl

import pytest

from zkstore.consensus.dialling.hosts import HostEntry
from zkstore.errors import ProtocolError
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.peers.frames import GOSSIP
from zkstore.net.peers.handshake import IncomingHandshake, OutgoingHandshake
from zkstore.net.peers.tls import PeerTls
from zkstore.net.resolver import reason
from zkstore.server.health.facts import Facts
from zkstore.server.health.judgement import judge


def cure_of(why: str) -> str:
    [fault] = judge([Facts(1, "leader", leader_id=1, member_ids=[1, 2], unreachable={2: why})]).faults
    return fault.cure


def server(server_id: int, secret: str = "") -> PeerAdmission:
    admission = PeerAdmission(server_id, lambda other_id: other_id <= 3)
    admission.secret = EnsembleSecret((secret * 32,)) if secret else None
    admission.run_id = b"this run"
    return admission


def failure_of(caller: PeerAdmission, called: PeerAdmission) -> str:
    """Return why the handshake fails if `caller` dials server 2, and `called` answers."""
    outgoing, incoming = OutgoingHandshake(caller, GOSSIP, 2), IncomingHandshake(called)
    body: bytes | None = outgoing.hello_bytes
    try:
        while body is not None:
            body = outgoing.take(incoming.take(body).reply)
    except ProtocolError as error:
        return str(error)
    pytest.fail("the handshake has succeeded")


@pytest.mark.parametrize(("ours", "theirs"), [("a", "b"), ("a", ""), ("", "b")])
def test_a_different_or_missing_secret_is_cured_by_the_same_one(ours: str, theirs: str) -> None:
    assert "the same secret" in cure_of(failure_of(server(1, ours), server(2, theirs)))


@pytest.mark.parametrize(("caller_id", "called_id"), [(1, 3), (9, 2)])
def test_an_unexpected_id_points_to_the_server_lines(caller_id: int, called_id: int) -> None:
    assert "Compare the server.N lines" in cure_of(failure_of(server(caller_id), server(called_id)))


def test_a_clone_is_to_be_stopped() -> None:
    called = server(2)
    called.dialled_runs[1] = b"another run"
    assert "Stop the server that is not at the address" in cure_of(failure_of(server(1), called))


@pytest.mark.parametrize(
    ("alert", "cure"),
    [("SSLV3_ALERT_CERTIFICATE_EXPIRED", "Replace the expired file"), ("TLSV1_ALERT_UNKNOWN_CA", "ssl.quorum.*")],
)
def test_a_rejected_certificate_points_to_its_files(alert: str, cure: str) -> None:
    error = ssl.SSLError()
    error.reason = alert
    assert cure in cure_of(PeerTls.describe_error(error))


def test_a_failed_dial_tells_a_stopped_server_from_silent_name_servers() -> None:
    assert "Start it" in cure_of(reason(OSError(errno.ECONNREFUSED, "")))
    assert "Check the name servers" in cure_of(HostEntry(is_pending=True).problem)
