"""The cure for an unreachable member follows from the kind of its failure, or from the text where no code is sent."""

import json

import pytest

from zkstore.errors import ProtocolError, TlsError
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.peers.connector import HostnameVerifier, kind_of_refusal
from zkstore.net.peers.dialler import Dialler
from zkstore.net.peers.frames import GOSSIP
from zkstore.net.peers.handshake import IncomingHandshake, OutgoingHandshake
from zkstore.net.peers.tls import CertificateNames
from zkstore.server.health.facts import Facts
from zkstore.server.health.judgement import judge

LEADER = Facts(1, "leader", leader_id=1, member_ids=[1, 2])


def cure_of(error: ProtocolError) -> str:
    facts = LEADER._replace(unreachable={2: str(error)}, failure_kinds={2: kind_of_refusal(error)})
    [fault] = judge([Facts.decode(json.loads(json.dumps(facts.encode())))]).faults
    [by_older_release] = judge([facts._replace(failure_kinds={})]).faults
    assert by_older_release.cure == fault.cure
    return fault.cure


def server(server_id: int, secret: str = "") -> PeerAdmission:
    admission = PeerAdmission(server_id, lambda other_id: other_id <= 3)
    admission.secret = EnsembleSecret((secret * 32,)) if secret else None
    admission.run_id = b"this run"
    return admission


def failure_of(caller: PeerAdmission, called: PeerAdmission) -> ProtocolError:
    """Return why the handshake fails if `caller` dials server 2, and `called` answers."""
    outgoing, incoming = OutgoingHandshake(caller, GOSSIP, 2), IncomingHandshake(called)
    body: bytes | None = outgoing.hello_bytes
    try:
        while body is not None:
            body = outgoing.take(incoming.take(body).reply)
    except ProtocolError as error:
        return error
    pytest.fail("the handshake has succeeded")


@pytest.mark.parametrize(("ours", "theirs"), [("a", "b"), ("a", ""), ("", "b")])
def test_a_different_or_missing_secret_is_cured_by_the_same_one(ours: str, theirs: str) -> None:
    assert "Give all servers the same secret" in cure_of(failure_of(server(1, ours), server(2, theirs)))


@pytest.mark.parametrize(("caller_id", "called_id"), [(1, 3), (9, 2)])
def test_an_unexpected_id_points_to_the_server_lines(caller_id: int, called_id: int) -> None:
    assert "Compare the server.N lines" in cure_of(failure_of(server(caller_id), server(called_id)))


def test_a_clone_is_to_be_stopped() -> None:
    called = server(2)
    called.dialled_runs[1] = b"another run"
    assert "Stop the server that is not at the address" in cure_of(failure_of(server(1), called))


def test_a_rejected_certificate_points_to_its_files() -> None:
    assert "ssl.quorum.*" in cure_of(TlsError("TLS: expired"))


def test_a_caller_with_the_certificate_of_another_host_is_pointed_to_its_files() -> None:
    verifier = HostnameVerifier(lambda _: Dialler([("127.0.0.1", 2888)], 1.0))
    refusal = verifier.mismatch(server(1).hello(GOSSIP, 2), CertificateNames(("other",)), "127.0.0.1", is_proved=True)
    with pytest.raises(ProtocolError) as raised:
        server(1).check(server(2).hello_reply(refusal), 2)
    assert "ssl.quorum.*" in cure_of(raised.value)


@pytest.mark.parametrize(
    ("kinds", "reason", "cure"),
    [
        ({2: "connection_refused"}, "other words", "Start it."),
        ({2: "new"}, "other words", "Check that it runs"),
        ({}, "connection refused", "Start it."),
        ({}, "name or service not known", "Check the name servers"),
        ({}, "no answer yet", "Check that it runs"),
    ],
)
def test_a_host_name_chooses_no_cure_in_any_release(kinds: dict[int, str], reason: str, cure: str) -> None:
    why = f"secret-certificate-zk:2888: {reason}"
    [fault] = judge([LEADER._replace(unreachable={2: why}, failure_kinds=kinds)]).faults
    assert why in fault.cause and fault.cure.startswith(cure)
