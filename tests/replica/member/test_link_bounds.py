"""Whatever clients send to a follower, what it forwards stays within what the link and the leader take."""

from random import Random

import pytest

from tests.replica.client import Client, Ops
from tests.replica.ensemble import Ensemble, Host
from zkstore import limits
from zkstore.errors import IdentityLimitError
from zkstore.model.acl import OPEN_ACL, Identity
from zkstore.protocol import jute, message_codec
from zkstore.protocol.messages import Forward, Forwards, Revalidate
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import WRITES, Opcode
from zkstore.protocol.records import AuthPacket, CreateRequest, SetDataRequest
from zkstore.replica.clients.authentication import add_identities

WINDOW_BYTES = 290_000


def sent_sizes(ensemble: Ensemble, follower: Host) -> list[int]:
    """Return the size of each request that the follower forwards while the leader does not reply."""
    follower.call("flush")
    requests = (message for _, _, message in ensemble.queue if isinstance(message, Forward | Forwards | Revalidate))
    return [len(message_codec.encode(message)) for message in requests]


def with_long_identities(follower: Host, count: int) -> Client:
    client = follower.client()
    for number in range(count):
        assert client.add_auth("digest", f"{number}{'€' * 4000}:password".encode()) == 0
    return client


def sets(count: int) -> bytes:
    body = SetDataRequest(b"/", b"", -1).encode()
    return b"".join(jute.buffer(jute.int32(xid) + jute.int32(Opcode.SET_DATA) + body) for xid in range(1, count + 1))


@pytest.fixture
def follower(ensemble: Ensemble, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(limits, "FORWARDED_BYTES_MAX", WINDOW_BYTES)
    return ensemble.followers()[0]


def test_small_writes_with_long_identities_are_forwarded_a_few_at_a_time(ensemble: Ensemble, follower: Host) -> None:
    client = with_long_identities(follower, 10)
    client.receive(sets(12))
    assert [size // 10_000 for size in sent_sizes(ensemble, follower)] == [12, 12, 12]
    for _ in range(4):
        ensemble.settle()
    assert [(reply.xid, reply.stat.version) for reply in client.replies()] == [(n, n) for n in range(1, 13)]
    ensemble.check()


def test_a_client_with_long_identities_cannot_put_many_writes_before_its_neighbours(follower: Host) -> None:
    client = with_long_identities(follower, 30)
    client.receive(sets(2000))
    assert len(client.connection.waiting) <= 16
    assert client.is_blocked


def test_large_writes_of_many_clients_wait_at_the_follower_in_order(ensemble: Ensemble, follower: Host) -> None:
    clients = [follower.client() for _ in range(10)]
    for client in clients:
        client.send.set_data(b"/", bytes(100_000))
    clients[0].send.sync()
    clients[0].send.get_data(b"/")
    assert len(sent_sizes(ensemble, follower)) == 3
    for _ in range(4):
        ensemble.settle()
    assert [client.replies()[0].stat.version for client in clients] == list(range(1, 11))
    ensemble.check()


def test_long_session_passwords_wait_at_the_follower_too(ensemble: Ensemble, follower: Host) -> None:
    session_id = ensemble.leader().client().session_id
    anonymous_clients = [follower.raw_client() for _ in range(10)]
    for anonymous in anonymous_clients:
        anonymous.send_connect(session_id=session_id, password=bytes(100_000))
    follower.call("flush")
    while not sent_sizes(ensemble, follower):  # A quorum confirms the follower's report first.
        server_id, link, message = ensemble.queue.popleft()
        if link is not None:
            ensemble[server_id].call("on_message", link, message)
    assert len(sent_sizes(ensemble, follower)) == 3
    for _ in range(4):
        ensemble.settle()
    assert [anonymous.connect_response().timeout_ms for anonymous in anonymous_clients] == [0] * 10
    ensemble.check()


@pytest.mark.parametrize("scheme", ["digest", "sasl", "x509", "super"])
def test_no_way_in_adds_an_identity_that_the_leader_would_refuse(ensemble: Ensemble, scheme: str) -> None:
    follower = ensemble.followers()[0]
    client, longest = follower.client(), "€" * limits.PEER_TEXT_BYTES_MAX
    with pytest.raises(IdentityLimitError, match="an identity has 4097 characters; the limit is 4096"):
        add_identities(follower.replica, client.connection, [Identity(scheme, f"{longest}x")])
    add_identities(follower.replica, client.connection, [Identity(scheme, longest)])
    assert client.create(b"/a").code == 0
    ensemble.check()


@pytest.mark.parametrize("settings", [{}, {"local_sessions": True, "local_sessions_upgrading": True}], ids=str)
def test_no_frame_of_a_client_ends_a_link(settings: dict[str, bool]) -> None:
    ensemble = Ensemble(1, 2, 3, **settings)
    ensemble.settle()
    follower, random = ensemble.followers()[0], Random(1)
    bystander = follower.client()
    edges = [0, 1, -1, -(1 << 31), (1 << 31) - 1]
    bodies = [
        *(CreateRequest(b"/a", b"", OPEN_ACL, flags).encode() for flags in (0, 1, 3)),
        CreateRequest(b"/b", b"", ((31, "auth", ""), (1, "digest", "u:h")), 2).encode(),
        SetDataRequest(b"/a", b"v", -1).encode(),
        MultiRequest((Ops.create(b"/m", flags=1), Ops.delete(b"/m"))).encode(),
        AuthPacket(0, "digest", b"\xed\xa0\x80\xff:p").encode(),
        b"",
    ]
    for _ in range(150):
        client = follower.client(timeout_ms=random.choice(edges))
        for _ in range(8):
            body = bytearray(random.choice(bodies))
            if body and random.random() < 0.5:
                at = random.randrange(len(body))
                body[at : at + 4] = jute.int32(random.choice(edges))
            client.request(random.choice([*Opcode, *sorted(WRITES) * 3, *edges]), bytes(body), random.choice(edges))
        ensemble.turn()
        client.disconnect()
    assert bystander.create(b"/last").code == 0
    ensemble.check()
