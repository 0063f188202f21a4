"""The client port's reactor with TLS."""

import logging
import select
import ssl
import struct
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.authority import ORGANIZATION, Authority
from tests.net.conftest import Caller, World
from tests.waiting import wait_until
from tools.harness.raw_client import connect_request, create, get_data, request, set_data
from zkstore.net.clients.client_socket import PortSettings
from zkstore.net.listeners import ClientAuth, Encryption
from zkstore.net.tls.certificates import Certificates, TlsSettings
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode

pytestmark = pytest.mark.request_path


class SecureCaller(Caller):
    """A client that speaks TLS."""

    def __init__(self, world: World, context: ssl.SSLContext, receive_buffer: int | None = None) -> None:
        super().__init__(world, receive_buffer)
        world.callers.append(self)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname="localhost")
        self.has_heard_farewell = False

    def shake_hands(self) -> SecureCaller:
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                super().say(self._outgoing.read())
                assert self._listen(), "the port has nothing to say in the handshake"
            else:
                super().say(self._outgoing.read())
                return self

    def send_hello(self) -> None:
        """Send the handshake's first message, and do not let the port take a turn."""
        with pytest.raises(ssl.SSLWantReadError):
            self._tls.do_handshake()
        self.socket.sendall(self._outgoing.read())

    def _listen(self) -> bool:
        sealed = super().read()
        self._incoming.write(sealed)
        return bool(sealed)

    def say(self, data: bytes) -> None:
        self._tls.write(data)
        super().say(self._outgoing.read())

    def say_farewell(self) -> None:
        with pytest.raises(ssl.SSLWantReadError):
            self._tls.unwrap()
        super().say(self._outgoing.read())

    def read(self, most: int = 1 << 20) -> bytes:
        while True:
            try:
                data = self._tls.read(most)
            except ssl.SSLWantReadError:
                if not self._listen():
                    return b""
            else:
                self.has_heard_farewell = not data
                return data

    def take_records(self) -> tuple[ssl.MemoryBIO, deque[bytes]]:
        """Return the incoming TLS records, still encrypted, and the buffer to feed them into."""
        sealed, records = b"", deque[bytes]()
        while more := super().read():
            sealed += more
        while sealed:
            end = 5 + int.from_bytes(sealed[3:5], "big")
            records.append(sealed[:end])
            sealed = sealed[end:]
        return self._incoming, records

    def read_plain(self, most: int) -> bytes:
        """Decrypt what was fed into that buffer. Raises ssl.SSLWantReadError."""
        return self._tls.read(most)

    def join(self) -> SecureCaller:
        self.shake_hands()
        self.say(connect_request(timeout_ms=20_000))
        assert len(self.frames()) == 1
        return self

    def identities(self) -> list[bytes]:
        """Return the raw reply to whoAmI."""
        self.say(request(1, Opcode.WHO_AM_I))
        return [reply.body for reply in self.replies()]

    @property
    def certificate(self) -> bytes | None:
        return self._tls.getpeercert(binary_form=True)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def alice(authority: Authority) -> ssl.SSLContext:
    return authority.client_context(authority.client("alice"))


MakeSecureWorld = Callable[..., World]


@pytest.fixture
def make_secure_world(authority: Authority) -> Iterator[MakeSecureWorld]:
    worlds: list[World] = []

    def make(
        *,
        client_auth: ClientAuth = ClientAuth.NEED,
        encryption: Encryption = Encryption.TLS,
        certificates: Certificates | None = None,
        **bounds: int,
    ) -> World:
        settings = TlsSettings(authority.server_file, ca_file=authority.ca_file, client_auth=client_auth)
        world = World(
            PortSettings(**{"connections_per_address_max": 0, **bounds}),
            encryption=encryption,
            certificates=certificates or Certificates(settings),
        )
        worlds.append(world)
        return world

    yield make
    for world in worlds:
        world.close()


@pytest.fixture
def secure_world(make_secure_world: MakeSecureWorld) -> World:
    return make_secure_world()


# --- requests and replies -------------------------------------------------------------------------


def begin_storm(world: World, context: ssl.SSLContext) -> list[SecureCaller]:
    """Let 30 clients begin a handshake at once, and give the port one turn."""
    callers = [SecureCaller(world, context) for _ in range(30)]
    wait_until(lambda: world.turn() or len(world.port.clients) == 30)
    for caller in callers:
        caller.send_hello()
    wait_for_input(world, 30)
    world.timer.step_ns = 700_000
    world.port.turn(may_wait=False)
    return callers


def wait_for_input(world: World, count: int) -> None:
    sockets = [client.socket for client in world.port.clients.values()]
    wait_until(lambda: len(select.select(sockets, [], [], 0)[0]) == count)


def test_a_storm_of_handshakes_takes_several_turns(secure_world: World, alice: ssl.SSLContext) -> None:
    callers = begin_storm(secure_world, alice)
    assert sum(client.postponed_input is not None for client in secure_world.port.clients.values()) > 15
    secure_world.turn()
    for caller in callers:
        wait_until(caller._listen)
        assert caller.join().identities()


def test_the_time_that_a_handshake_waits_for_its_turn_does_not_count_towards_the_timeout(
    secure_world: World, alice: ssl.SSLContext
) -> None:
    callers = begin_storm(secure_world, alice)
    queued = secure_world.port.traffic.queued_handshakes
    assert queued > 15
    secure_world.now_ms = secure_world.replica.now_ms = secure_world.now_ms + 60_000
    secure_world.port.tick()
    secure_world.turn()
    secure_world.pass_time(5_000)
    assert (len(secure_world.port.clients), secure_world.port.traffic.queued_handshakes) == (queued, 0)
    ports = {client.socket.getpeername() for client in secure_world.port.clients.values()}
    for caller in [caller for caller in callers if caller.socket.getsockname() in ports]:
        wait_until(caller._listen)
        assert caller.join().identities()


def test_a_handshake_that_has_begun_goes_before_those_that_have_not(secure_world: World, alice: ssl.SSLContext) -> None:
    sockets = {caller.socket: caller for caller in begin_storm(secure_world, alice)}
    wait_until(lambda: select.select(sockets, [], [], 0)[0])
    first = sockets[select.select(sockets, [], [], 0)[0][0]]
    first._incoming.write(first.socket.recv(1 << 20))
    first._tls.do_handshake()
    first.socket.sendall(first._outgoing.read())
    wait_for_input(secure_world, 1)
    secure_world.port.turn(may_wait=False)
    assert sum(client.channel.is_established for client in secure_world.port.clients.values()) == 1
    assert secure_world.port.traffic.queued_handshakes > 10


def test_a_reset_of_the_stats_keeps_the_count_of_queued_handshakes(secure_world: World, alice: ssl.SSLContext) -> None:
    begin_storm(secure_world, alice)
    queued = secure_world.port.traffic.queued_handshakes
    secure_world.port.traffic.reset()
    assert secure_world.port.traffic.queued_handshakes == queued > 0


def test_the_queued_handshake_of_a_client_that_has_given_up_costs_no_signature(
    secure_world: World, alice: ssl.SSLContext
) -> None:
    for caller in begin_storm(secure_world, alice):
        caller.socket.close()
    wait_for_input(secure_world, 30)
    queued = [client for client in secure_world.port.clients.values() if not client.has_begun_handshake]
    secure_world.turn()
    assert len(queued) > 10 and not any(client.has_begun_handshake for client in queued)
    assert not secure_world.port.clients and secure_world.port.traffic.queued_handshakes == 0


def test_a_request_is_answered_in_the_turn_in_which_it_comes(secure_world: World, alice: ssl.SSLContext) -> None:
    caller = SecureCaller(secure_world, alice).join()
    caller.say(create(1, b"/n", b"data") + get_data(2, b"/n"))
    assert [(reply.xid, reply.code) for reply in caller.replies()] == [(1, 0), (2, 0)]
    assert not secure_world.port.turn(may_wait=False)


def test_bytes_that_arrive_one_by_one_give_the_same_result(secure_world: World, alice: ssl.SSLContext) -> None:
    caller = SecureCaller(secure_world, alice).join()
    caller._tls.write(get_data(7, b"/"))
    for byte in caller._outgoing.read():
        assert caller.replies() == []
        Caller.say(caller, bytes([byte]))
    assert [reply.xid for reply in caller.replies()] == [7]


def test_replies_wait_for_a_slow_reader_and_arrive_whole(secure_world: World, alice: ssl.SSLContext) -> None:
    caller = SecureCaller(secure_world, alice, receive_buffer=4096).join()
    data = bytes(range(256)) * 3000
    caller.say(create(1, b"/big", data))
    assert [reply.code for reply in caller.replies()] == [0]
    for xid in range(2, 8):
        caller.say(get_data(xid, b"/big"))
    [connection] = secure_world.port.clients.values()
    assert connection.connection.out_bytes > len(data)
    replies = caller.replies()
    assert [reply.xid for reply in replies] == list(range(2, 8))
    assert all(data in reply.body for reply in replies)
    assert connection.connection.out_bytes == 0


def test_what_others_cause_is_sent_in_the_same_turn(make_secure_world: MakeSecureWorld, alice: ssl.SSLContext) -> None:
    world = make_secure_world(encryption=Encryption.EITHER)
    watcher, writer = SecureCaller(world, alice).join(), world.join()
    writer.say(create(1, b"/n"))
    watcher.say(get_data(1, b"/n", watch=True))
    assert len(watcher.replies()) == 1
    writer.socket.sendall(set_data(2, b"/n", b"new"))
    world.port.turn(may_wait=False)
    assert [reply.xid for reply in watcher.replies()] == [XID_NOTIFICATION]


@pytest.mark.parametrize("data_bytes", [0, 100, 20_000])  # the last one needs two records
def test_a_client_that_reads_one_frame_per_readiness_event_gets_all(
    secure_world: World, alice: ssl.SSLContext, data_bytes: int
) -> None:
    """kazoo and the C client read like this. Data that OpenSSL has buffered does not make the socket readable."""
    caller = SecureCaller(secure_world, alice).join()
    caller.say(create(1, b"/n", b"x" * data_bytes) + get_data(2, b"/n", watch=True))
    assert len(caller.replies()) == 2
    reads = [get_data(xid, b"/n") for xid in range(3, 9)]
    caller.say(b"".join([*reads, set_data(9, b"/n", b"new"), *reads, request(10, Opcode.EXISTS, b"\0\0\0\1/\0")]))
    incoming, waiting = caller.take_records()
    found = []
    while waiting:  # The socket is readable.
        frame = b""
        while len(frame) < 4 or len(frame) < 4 + struct.unpack_from(">i", frame)[0]:
            missing = 4 - len(frame) if len(frame) < 4 else 4 + struct.unpack_from(">i", frame)[0] - len(frame)
            try:
                frame += caller.read_plain(missing)
            except ssl.SSLWantReadError:
                incoming.write(waiting.popleft())
        found.append(struct.unpack_from(">i", frame, 4)[0])
    assert found == [*range(3, 9), XID_NOTIFICATION, 9, *range(3, 9), 10]


def test_a_four_letter_word_is_answered_in_full(secure_world: World, alice: ssl.SSLContext) -> None:
    secure_world.replica.words[b"mntr"] = lambda *_: b"x" * 40_000
    caller = SecureCaller(secure_world, alice).shake_hands()
    caller.say(b"mntr")
    assert b"".join(iter(caller.read, b"")) == b"x" * 40_000


# --- authentication -------------------------------------------------------------------------------


def test_a_certificate_is_an_identity(secure_world: World, alice: ssl.SSLContext) -> None:
    [identities] = SecureCaller(secure_world, alice).join().identities()
    assert b"x509" in identities
    assert b"CN=alice,OU=" in identities
    assert f"O={ORGANIZATION}".encode() in identities


def test_a_client_without_a_certificate_is_refused_where_one_is_needed(
    secure_world: World, authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    caller = SecureCaller(secure_world, authority.client_context()).shake_hands()
    with pytest.raises(ssl.SSLError, match="certificate required"):
        caller.read()
    assert "the client shows no certificate" in caplog.text


@pytest.mark.parametrize("client_auth", [ClientAuth.WANT, ClientAuth.NONE])
def test_without_a_certificate_a_client_comes_in_where_none_is_needed(
    make_secure_world: MakeSecureWorld, authority: Authority, client_auth: ClientAuth
) -> None:
    world = make_secure_world(client_auth=client_auth)
    [identities] = SecureCaller(world, authority.client_context()).join().identities()
    assert b"x509" not in identities


def test_a_certificate_of_another_authority_is_refused(
    secure_world: World, authority: Authority, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    stranger = Authority(tmp_path).client("mallory")
    caller = SecureCaller(secure_world, authority.client_context(stranger)).shake_hands()
    with pytest.raises(ssl.SSLError, match="unknown ca"):
        caller.read()
    assert "the client's certificate is not accepted" in caplog.text


def test_a_revoked_certificate_is_refused(
    make_secure_world: MakeSecureWorld, authority: Authority, alice: ssl.SSLContext, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    bob = authority.client("bob")
    settings = TlsSettings(authority.server_file, ca_file=authority.ca_file, crl_file=authority.revoke(bob))
    world = make_secure_world(certificates=Certificates(settings))
    SecureCaller(world, alice).join()
    caller = SecureCaller(world, authority.client_context(bob)).shake_hands()
    with pytest.raises(ssl.SSLError, match="revoked"):
        caller.read()
    assert "the client's certificate is not accepted: certificate revoked" in caplog.text


def test_a_revocation_closes_the_open_connections_of_that_certificate_and_unfinished_handshakes(
    make_secure_world: MakeSecureWorld, authority: Authority, alice: ssl.SSLContext
) -> None:
    bob, crl = authority.client("bob"), authority.revoke(authority.client("earlier"))
    certificates = Certificates(TlsSettings(authority.server_file, ca_file=authority.ca_file, crl_file=crl))
    world = make_secure_world(certificates=certificates)
    callers = [SecureCaller(world, each) for each in (alice, *[authority.client_context(bob)] * 2)]
    for caller in callers[:2]:
        caller.join()
    authority.revoke(bob)
    certificates.refresh(even_if_unchanged=True)
    for caller in callers:
        caller.read()
    assert [caller.is_hung_up_on for caller in callers] == [False, True, True]


def test_a_plain_client_is_disconnected_from_a_tls_port(secure_world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    caller = secure_world.call()
    caller.say(connect_request())
    caller.read()
    assert caller.is_hung_up_on
    assert "the client does not speak TLS" in caplog.text


def test_a_tls_client_is_disconnected_from_a_plain_port(
    make_secure_world: MakeSecureWorld, alice: ssl.SSLContext, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    world = make_secure_world(encryption=Encryption.NONE)
    caller = SecureCaller(world, alice)
    with pytest.raises(AssertionError, match="nothing to say"):
        caller.shake_hands()
    assert "the client speaks TLS, and this port does not" in caplog.text


def test_a_unified_port_decides_by_the_first_byte(make_secure_world: MakeSecureWorld, alice: ssl.SSLContext) -> None:
    world = make_secure_world(encryption=Encryption.EITHER)
    secure, plain = SecureCaller(world, alice).join(), world.join()
    for caller in (secure, plain):
        caller.say(get_data(1, b"/"))
        assert [reply.code for reply in caller.replies()] == [0]
    word = world.call()
    word.say(connect_request()[:3])
    assert not word.is_hung_up_on


# --- the end --------------------------------------------------------------------------------------


def test_the_last_reply_is_followed_by_close_notify(secure_world: World, alice: ssl.SSLContext) -> None:
    caller = SecureCaller(secure_world, alice).join()
    caller.say(request(1, Opcode.CLOSE_SESSION))
    assert [(reply.xid, reply.code) for reply in caller.replies()] == [(1, 0)]
    assert caller.has_heard_farewell


def test_a_clients_close_notify_ends_the_connection(secure_world: World, alice: ssl.SSLContext) -> None:
    caller = SecureCaller(secure_world, alice).join()
    caller.say_farewell()
    assert not secure_world.port.clients


def test_a_handshake_may_not_take_forever(make_secure_world: MakeSecureWorld, alice: ssl.SSLContext) -> None:
    world = make_secure_world(handshake_timeout_ms=1_000)
    silent, halfway = world.call(), SecureCaller(world, alice).shake_hands()
    world.pass_time(2_000)
    assert silent.is_hung_up_on
    assert Caller.read(halfway) == b""
    assert not world.port.clients


def test_connections_are_counted_with_or_without_tls(make_secure_world: MakeSecureWorld, alice: ssl.SSLContext) -> None:
    world = make_secure_world(encryption=Encryption.EITHER, connections_per_address_max=2)
    SecureCaller(world, alice).join()
    world.join()
    assert world.call().is_hung_up_on


# --- certificates that change ---------------------------------------------------------------------


def test_a_new_certificate_applies_to_new_connections(
    make_secure_world: MakeSecureWorld, authority: Authority, alice: ssl.SSLContext, tmp_path: Path
) -> None:
    path = tmp_path / "server.pem"
    path.write_bytes(authority.server("first").read_bytes())
    certificates = Certificates(TlsSettings(path, ca_file=authority.ca_file))
    world = make_secure_world(certificates=certificates)
    before = SecureCaller(world, alice).join()
    path.write_bytes(authority.server("second").read_bytes())
    certificates.refresh()
    after = SecureCaller(world, alice).join()
    assert before.certificate != after.certificate
    before.say(get_data(1, b"/"))
    assert [reply.code for reply in before.replies()] == [0]
