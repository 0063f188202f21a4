"""Auth and SASL packets: certificates, ensemble names, their effect on sessions, and limits on identities."""

import pytest

from tests.replica.client import SESSION_TIMEOUT_MS, Client
from tests.replica.world import World
from zkstore import limits
from zkstore.errors import AuthFailedError, ProtocolError
from zkstore.model import distinguished_name
from zkstore.model.acl import SUPER, Identity, digest_id
from zkstore.protocol import jute
from zkstore.protocol.message_codec import decode, encode
from zkstore.protocol.messages import FORWARD, Forward
from zkstore.protocol.opcodes import XID_AUTH, XID_PING, Opcode
from zkstore.protocol.records import AuthPacket, SaslPacket
from zkstore.replica.clients.authentication import add_identities, authenticate_certificate, verify_login
from zkstore.replica.sasl import SaslSettings
from zkstore.replica.settings import ReplicaSettings

AUTH = AuthPacket(0, "digest", b"user:password").encode()
SASL = SaslPacket(b"").encode()


def frame(xid: int, opcode: int, body: bytes = b"") -> bytes:
    return jute.buffer(jute.int32(xid) + jute.int32(opcode) + body)


def test_x509_auth_succeeds_only_with_a_certificate(client: Client) -> None:
    somebody = client.world.client()
    add_identities(somebody.world.replica, somebody.connection, [Identity("x509", "CN=ann")])
    before = somebody.connection.identities
    assert somebody.add_auth("x509", b"CN=somebody else") == 0
    assert somebody.add_auth("x509", None) == 0
    assert somebody.connection.identities == before
    assert not somebody.is_ended
    assert client.add_auth("x509", b"CN=ann") == -115
    assert client.is_ended


def test_a_password_is_hashed_with_the_servers_own_algorithm() -> None:
    client = World(digest_algorithm="sha256", super_digest=digest_id(b"super:test", "sha256")).client()
    assert client.add_auth("digest", b"super:test") == 0
    assert client.connection.identities[1:] == (SUPER, Identity("digest", digest_id(b"super:test", "sha256")))


def test_digest_auth_fails_where_the_scheme_is_disabled() -> None:
    client = World(acl_schemes=frozenset({"ip"})).client()
    assert client.add_auth("digest", b"user:password") == -115
    assert client.is_ended


def test_a_client_of_another_ensemble_is_disconnected_without_a_reply() -> None:
    world = World(acl_schemes=frozenset({"digest", "ensemble"}), ensemble_names=frozenset({"east", "main"}))
    client = world.client()
    assert [client.add_auth("ensemble", name) for name in (b"east", b"main", b"", None)] == [0] * 4
    client.receive(frame(XID_AUTH, Opcode.AUTH, AuthPacket(0, "ensemble", b"west").encode()))
    assert client.is_ended
    assert client.frames() == []


def test_an_ensemble_without_a_name_goes_by_any_and_is_no_part_of_acls() -> None:
    client = World(acl_schemes=frozenset({"ensemble"})).client()
    assert client.add_auth("ensemble", b"west") == 0
    assert client.create(b"/a", acl=((31, "ensemble", "west"),)).code == -114
    assert World().client().add_auth("ensemble", b"west") == -115


def test_logins_alone_do_not_keep_a_session_alive(world: World) -> None:
    client = world.client()
    for _ in range(5):
        world.pass_time(SESSION_TIMEOUT_MS // 4)
        client.receive(frame(XID_AUTH, Opcode.AUTH, AUTH) * 2)
    world.run_disk()
    assert client.session_id not in world.tree.sessions
    assert client.is_ended


@pytest.mark.parametrize("other", [frame(XID_PING, Opcode.PING), frame(7, Opcode.SYNC, jute.buffer(b"/"))])
def test_any_other_request_beside_a_login_keeps_the_session_alive(world: World, other: bytes) -> None:
    client = world.client()
    for _ in range(5):
        world.pass_time(SESSION_TIMEOUT_MS // 4)
        client.receive(frame(XID_AUTH, Opcode.AUTH, AUTH) + other)
        world.run_disk()
    assert client.session_id in world.tree.sessions
    assert not client.is_ended


def test_opcodes_with_the_low_byte_of_a_login_are_not_logins(world: World) -> None:
    client = world.client()
    for _ in range(5):
        world.pass_time(SESSION_TIMEOUT_MS // 4)
        client.receive(frame(7, 256 + Opcode.AUTH))
    assert client.session_id in world.tree.sessions


def test_a_login_on_a_session_that_is_over_is_dropped_without_a_reply(world: World) -> None:
    client = world.client()
    client.receive(frame(1, Opcode.CLOSE_SESSION))
    other = world.client()
    world.replica.tracker.remove(other.session_id)
    other.receive(frame(XID_AUTH, Opcode.AUTH, AUTH))
    assert not other.frames()


def test_where_an_identity_is_demanded_a_login_does_not_keep_a_session_either() -> None:
    world = World(required_schemes=frozenset({"x509"}))
    client = world.client()
    for _ in range(5):
        world.pass_time(SESSION_TIMEOUT_MS // 4)
        client.receive(frame(XID_AUTH, Opcode.AUTH, AUTH))
    world.run_disk()
    assert client.session_id not in world.tree.sessions


def test_a_declined_sasl_exchange_that_goes_on_ends_the_connection(client: Client) -> None:
    client.receive(frame(1, Opcode.SASL, SASL))
    assert [reply.code for reply in client.replies()] == [0]
    client.receive(frame(2, Opcode.SASL, SASL))
    assert client.is_ended
    assert not client.frames()


# --- limits on identities -------------------------------------------------------------------------


def test_an_identity_too_long_for_peer_messages_is_refused(client: Client) -> None:
    longest = limits.PEER_TEXT_BYTES_MAX - len(":") - 28  # The name is followed by a SHA-1 in base64.
    assert client.add_auth("digest", b"u" * longest + b":password") == 0
    forward = Forward(FORWARD, 1, 1, 1, 1, b"", client.connection.identities, 4000)
    assert decode(encode(forward)) == forward
    assert client.add_auth("digest", b"u" * (longest + 1) + b":password") == -115
    assert client.is_ended
    assert "an identity has 4097 characters; the limit is 4096" in (client.connection.end_reason or "")


def test_a_certificate_with_such_a_subject_ends_the_connection(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(distinguished_name, "subject_of", lambda certificate: "CN=" + "a" * 5000)
    with pytest.raises(ProtocolError, match="subject is refused: an identity has 5003 characters"):
        authenticate_certificate(client.world.replica, client.connection, b"")


def test_the_number_of_identities_per_client_is_bounded(client: Client) -> None:
    for number in range(limits.IDENTITIES_MAX - 1):  # the first one is its address
        assert client.add_auth("digest", b"user%d:password" % number) == 0
    assert client.add_auth("digest", b"user0:password") == 0
    assert client.add_auth("digest", b"one more:password") == -115
    assert "more than 256 identities" in (client.connection.end_reason or "")


def test_a_client_with_a_certificate_can_add_a_password(client: Client) -> None:
    add_identities(client.world.replica, client.connection, [Identity("x509", "CN=ann")])
    assert client.add_auth("digest", b"user:password") == 0
    assert client.who_am_i().identities >= {("x509", "CN=ann"), ("digest", "user")}


@pytest.mark.parametrize("scheme", ["owner", "ensemble", "super", "world", "sasl", ""])
def test_an_auth_packet_fails_for_a_scheme_that_is_not_set_up(client: Client, scheme: str) -> None:
    assert client.add_auth(scheme, b"user:password") == AuthFailedError.code


def test_the_scheme_ip_works_where_digest_is_disabled() -> None:
    assert World(acl_schemes=frozenset({"ip"})).client().add_auth("ip", b"") == 0


@pytest.mark.parametrize(("token", "is_owner"), [(b"token", True), (b"other", False), (None, False)])
def test_only_the_owners_token_makes_a_client_super(token: bytes | None, is_owner: bool) -> None:
    client = World(is_owner=lambda tokens, _: "token" in tokens).client()
    assert client.add_auth("owner", token) == (0 if is_owner else AuthFailedError.code)
    assert (SUPER in client.connection.identities) == is_owner


def test_a_plain_sasl_password_needs_both_the_scheme_and_the_users() -> None:
    schemes, users = frozenset({"sasl"}), SaslSettings({"bob": "pw"})
    both = ReplicaSettings(acl_schemes=schemes, sasl=users)
    for certificate in (None, b"not looked at"):
        assert verify_login(both, "sasl", b"bob:pw", "10.0.0.7", certificate)[1:] == [Identity("sasl", "bob")]
    for settings in (ReplicaSettings(acl_schemes=schemes), ReplicaSettings(sasl=users)):
        with pytest.raises(AuthFailedError):
            verify_login(settings, "sasl", b"bob:pw", "10.0.0.7")


def test_an_identity_of_the_greatest_length_is_accepted(client: Client) -> None:
    user = b"u" * (limits.PEER_TEXT_BYTES_MAX - len(digest_id(b":pw")))
    assert client.add_auth("digest", user + b":pw") == 0


def test_a_password_logs_in_where_ensemble_names_are_checked() -> None:
    client = World(acl_schemes=frozenset({"digest", "ensemble"})).client()
    client.add_auth("digest", b"user:password")
    assert ("digest", "user") in client.who_am_i().identities
