"""SASL DIGEST-MD5, tested against another project's client, and its effect on a connection."""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from puresasl.client import SASLClient

from tests.replica.client import Client, Reply
from tests.replica.world import World
from zkstore.errors import AuthFailedError
from zkstore.model.acl import Acl
from zkstore.protocol import jute
from zkstore.protocol.digest_md5 import DIGEST_URI, REALM, proof_of, secrets_of
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import AuthPacket
from zkstore.replica.clients.authentication import FAILURE_DELAY_MS
from zkstore.replica.sasl import DigestMd5Login, SaslSettings

USERS = {"bob": "builder", "super": "hero", "zoë": "naïve", "漢": "字", 'o,"dd': 'x\\y=,"'}
AUTH_FAILED, AUTH_REQUIRED = -115, -124


def other_side(user: str, password: str, **options: Any) -> SASLClient:
    return SASLClient(REALM, "zookeeper", "DIGEST-MD5", username=user, password=password, **options)


def respond(user: str, password: str, challenge: bytes) -> bytes:
    reply = other_side(user, password).process(challenge)
    assert isinstance(reply, bytes)
    return reply


# --- the exchange ---------------------------------------------------------------------------------


@pytest.mark.parametrize("user", sorted(USERS))
def test_both_sides_prove_that_they_know_the_password(user: str) -> None:
    exchange, client = DigestMd5Login(USERS, "0af1"), other_side(user, USERS[user])
    response = client.process(exchange.step(b""))
    assert exchange.user is None
    proof = exchange.step(response)
    assert exchange.user == user
    client.process(proof)
    assert client.complete


@pytest.mark.parametrize(("user", "password"), [("bob", "wreck"), ("bob", ""), ("eve", "builder"), ("eve", "nobody")])
def test_a_wrong_password_fails(user: str, password: str) -> None:
    exchange = DigestMd5Login(USERS, "0af1")
    challenge = exchange.step(b"")
    with pytest.raises(AuthFailedError):
        exchange.step(respond(user, password, challenge))
    assert exchange.user is None


def test_a_response_is_good_for_one_challenge() -> None:
    first, second = DigestMd5Login(USERS, "0af1"), DigestMd5Login(USERS, "0af2")
    response = respond("bob", "builder", first.step(b""))
    second.step(b"")
    with pytest.raises(AuthFailedError):
        second.step(response)
    first.step(response)
    with pytest.raises(AuthFailedError):
        first.step(response)


def test_the_response_must_be_for_this_service() -> None:
    exchange = DigestMd5Login(USERS, "0af1")
    challenge = exchange.step(b"")
    other = SASLClient(REALM, "imap", "DIGEST-MD5", username="bob", password="builder")
    with pytest.raises(AuthFailedError):
        exchange.step(other.process(challenge))


def test_the_first_token_gets_a_challenge_whatever_it_says() -> None:
    response = respond("bob", "builder", DigestMd5Login(USERS, "0af1").step(b""))
    exchange = DigestMd5Login(USERS, "0af1")
    assert exchange.step(response) == b'realm="zk-sasl-md5",nonce="0af1",charset=utf-8,algorithm=md5-sess'
    assert exchange.user is None


@given(st.binary(max_size=5000))
def test_arbitrary_bytes_fail_without_a_crash(token: bytes) -> None:
    exchange = DigestMd5Login(USERS, "0af1")
    exchange.step(b"")
    with pytest.raises(AuthFailedError):
        exchange.step(token)


@given(at=st.integers(0, 300), byte=st.integers(0, 255))
def test_a_response_with_another_byte_in_it_proves_nobody_else(at: int, byte: int) -> None:
    exchange = DigestMd5Login(USERS, "0af1")
    response = bytearray(respond("bob", "builder", exchange.step(b"")))
    response[at % len(response)] = byte
    try:
        exchange.step(bytes(response))
    except AuthFailedError:
        assert exchange.user is None
    else:
        assert exchange.user == "bob"  # The byte was the same, or in the case of a letter that does not matter.


def signed_response(changes: dict[bytes, bytes]) -> bytes:
    """Return bob's response to the nonce 0af1. Its proof fits the changed fields."""
    fields = {b"username": b"bob", b"realm": REALM.encode(), b"digest-uri": DIGEST_URI.encode()}
    fields |= {b"nonce": b"0af1", b"nc": b"00000001", b"cnonce": b"mine", **changes}
    fields[b"response"] = proof_of(secrets_of("bob", REALM, "builder")[0], b"AUTHENTICATE:", fields)
    return b",".join(b'%s="%s"' % field for field in fields.items())


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(signed_response({b"realm": b"other"}), id="realm"),
        pytest.param(signed_response({b"nc": b"00000002"}), id="second use"),
        pytest.param(signed_response({b"qop": b"auth-conf"}), id="encryption"),
        pytest.param(signed_response({b"username": b"bob\xff"}), id="no UTF-8"),
        pytest.param(signed_response({}).replace(b"cnonce", b"other"), id="no cnonce"),
        pytest.param(signed_response({}).ljust(4096), id="too long"),
    ],
)
def test_a_malformed_response_fails_despite_the_right_password_and_does_not_blame_the_user(response: bytes) -> None:
    exchange = DigestMd5Login(USERS, "0af1")
    exchange.step(b"")
    with pytest.raises(AuthFailedError) as raised:
        exchange.step(response)
    assert raised.type is AuthFailedError  # A LoginError would log an unknown user or a wrong password.
    assert exchange.user is None


def test_passwords_work_beside_kerberos_up_to_the_longest_response() -> None:
    by_ticket = DigestMd5Login({}, "")
    settings = SaslSettings(USERS, by_kerberos=lambda: by_ticket)
    assert settings.begin(b"\x60ticket", "0af1") is by_ticket
    exchange = settings.begin(b"", "0af1")
    exchange.step(b"")
    exchange.step(signed_response({}).ljust(4095))
    assert exchange.user == "bob"


def test_a_server_without_kerberos_answers_a_ticket_with_its_challenge() -> None:
    assert b"md5-sess" in (token_of(ask(world_of().client(), b"\x60ticket")) or b"")


@pytest.mark.parametrize(("user", "password"), [("bob", "wreck"), ("bob", ""), ("eve", "builder"), ("eve", "")])
def test_a_wrong_plain_password_fails(user: str, password: str) -> None:
    with pytest.raises(AuthFailedError):
        SaslSettings(USERS).identities_of(user, password)


# --- on a connection ------------------------------------------------------------------------------


def world_of(*, demanded: frozenset[str] = frozenset(), **sasl: Any) -> World:
    return World(
        sasl=SaslSettings(USERS, **sasl), acl_schemes=frozenset({"digest", "ip", "sasl"}), required_schemes=demanded
    )


def ask(client: Client, token: bytes) -> Reply:
    client.request(Opcode.SASL, jute.buffer(token))
    return client.login_reply()


def token_of(reply: Reply) -> bytes | None:
    return Reader(reply.body).buffer()


def log_in(client: Client, user: str, password: str) -> Reply:
    challenge = token_of(ask(client, b""))
    assert challenge is not None
    return ask(client, respond(user, password, challenge))


def test_a_user_who_has_logged_in_is_an_identity() -> None:
    client = world_of().client()
    reply = log_in(client, "bob", "builder")
    assert (reply.zxid, reply.code) == (0, 0)
    assert (token_of(reply) or b"").startswith(b"rspauth=")
    assert client.who_am_i().identities == {("ip", "127.0.0.1"), ("sasl", "bob")}


def test_acls_may_name_users_and_auth_stands_for_them() -> None:
    world = world_of()
    bob, other = world.client(), world.client()
    log_in(bob, "bob", "builder")
    assert bob.create(b"/mine", b"x", acl=((31, "auth", ""),)).code == 0
    assert bob.get_acl(b"/mine").acl == (Acl(31, "sasl", "bob"),)
    assert other.get_data(b"/mine").code == -102
    assert bob.get_data(b"/mine").code == 0
    assert other.create(b"/for-bob", b"x", acl=((1, "sasl", "bob"),)).code == 0
    assert bob.get_data(b"/for-bob").code == 0


def test_sasl_users_named_super_users_pass_every_acl() -> None:
    world = world_of(super_users=frozenset({"bob"}))
    bob, owner = world.client(), world.client()
    owner.create(b"/locked", acl=((31, "digest", "a:b"),))
    assert bob.get_data(b"/locked").code == -102
    log_in(bob, "bob", "builder")
    assert bob.get_data(b"/locked").code == 0


def test_the_user_super_passes_entries_of_scheme_sasl_only() -> None:
    world = world_of()
    hero, owner = world.client(), world.client()
    log_in(hero, "super", "hero")
    owner.create(b"/for-bob", acl=((31, "sasl", "bob"),))
    owner.create(b"/locked", acl=((31, "digest", "a:b"),))
    assert hero.get_data(b"/for-bob").code == 0
    assert hero.get_data(b"/locked").code == -102


def test_a_failed_login_closes_the_connection() -> None:
    client = world_of().client()
    reply = log_in(client, "bob", "wreck")
    assert (reply.zxid, reply.code, token_of(reply)) == (0, AUTH_FAILED, None)
    assert client.is_ended


def fail_by_sasl(client: Client) -> None:
    client.request(Opcode.SASL, jute.buffer(respond("bob", "wreck", token_of(ask(client, b"")) or b"")))


def fail_by_auth_packet(client: Client) -> None:
    client.request(Opcode.AUTH, AuthPacket(0, "no such scheme", b"").encode())


@pytest.mark.parametrize("fail", [fail_by_sasl, fail_by_auth_packet])
def test_the_reply_to_a_failed_login_is_delayed_and_nothing_is_served_meanwhile(fail: Callable[[Client], None]) -> None:
    world = world_of()
    client = world.client()
    fail(client)
    client.send.create(b"/a")
    client.send.exists(b"/")
    world.run_disk()
    world.pass_time(FAILURE_DELAY_MS - 1)
    assert (client.replies(), client.is_ended, client.has_unread_input) == ([], False, False)
    world.pass_time(1)
    assert ([reply.code for reply in client.replies()], client.is_ended) == ([AUTH_FAILED], True)
    assert b"/a" not in world.tree.records


def test_a_failed_login_is_logged_and_released_if_the_client_does_not_wait_for_the_reply() -> None:
    world = world_of()
    fail_by_sasl(client := world.client())
    client.disconnect()
    assert not world.replica.failed_logins
    assert "authentication by sasl failed: the password of" in world.replica.client_log.take_lines()[-1]


def test_a_client_may_continue_after_a_failed_login_if_that_is_allowed() -> None:
    client = world_of(admits_failed=True).client()
    reply = log_in(client, "bob", "wreck")
    assert (reply.code, token_of(reply)) == (0, None)
    assert client.who_am_i().identities == {("ip", "127.0.0.1")}
    assert log_in(client, "bob", "builder").code == 0


# --- required SASL --------------------------------------------------------------------------------


def test_a_failed_login_is_refused_where_sasl_is_required_even_if_failures_are_allowed() -> None:
    client = world_of(demanded=frozenset({"sasl"}), admits_failed=True).client()
    assert log_in(client, "bob", "wreck").code == AUTH_REQUIRED
    assert client.is_ended


def test_a_logged_in_client_is_served_where_sasl_is_required() -> None:
    client = world_of(demanded=frozenset({"sasl"})).client()
    log_in(client, "bob", "builder")
    assert client.create(b"/a").code == 0
