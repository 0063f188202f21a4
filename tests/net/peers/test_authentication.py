"""Peer authentication by the ensemble's secret: a server without it is neither admitted nor told anything."""

import socket
from collections.abc import Sequence
from typing import Any

import pytest
from trio.testing import MockClock

from tests.net.peers.ensemble import Ensemble, RawPeer, Server, commit, ensemble_of, join, vote, warnings_in
from tests.waiting import DEADLINE_S
from zkstore import limits
from zkstore.net.peers import admission
from zkstore.net.peers.authentication import DIALLED, WAS_DIALLED, EnsembleSecret
from zkstore.net.peers.frames import (
    GOSSIP,
    LINK,
    FrameReader,
    Hello,
    HelloReply,
    decode_fields,
    decode_hello,
    decode_hello_reply,
    encode_fields,
    encode_hello,
    encode_hello_reply,
    frames_of,
)
from zkstore.protocol import message_codec
from zkstore.protocol.messages import VERSION

pytestmark = pytest.mark.trio

SECRET = EnsembleSecret(("a secret that is long enough",))
OTHER = EnsembleSecret(("a secret of somebody else's",))


def server(server_id: int, *texts: str, is_optional: bool = False, **options: Any) -> Server:
    secret = EnsembleSecret(texts, is_optional) if texts else None
    return Server(server_id, settings={"secret": secret, **options})


def hello_of(sender: int, receiver: int = 1, purpose: str = LINK, *, nonce: bytes = bytes(32)) -> bytes:
    return encode_hello(Hello(VERSION, purpose, sender, receiver, b"", (("h", 1),), {"nonce": nonce}))


def framed(*bodies: bytes) -> bytes:
    return b"".join(frame for body in bodies for frame in frames_of(body))


async def _exchange(ensemble: Ensemble) -> None:
    """Exchange votes and link messages in both directions."""
    for sender, to in ((1, 2), (2, 1)):
        ensemble.tell(sender, to, vote(sender))
    await ensemble.link(2, 1)
    accepted = await ensemble.link(1, 2)
    ensemble.say(2, accepted, commit(1))
    await ensemble.settle()
    assert (ensemble[1].votes, ensemble[2].votes) == ([vote(2)], [vote(1)])
    assert ensemble[1].messages == [commit(1)]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (SECRET.texts, SECRET.texts),
        ((*SECRET.texts, *OTHER.texts), OTHER.texts),
        (SECRET.texts, (*OTHER.texts, *SECRET.texts)),
    ],
)
async def test_servers_that_share_a_secret_connect(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture, first: Sequence[str], second: Sequence[str]
) -> None:
    async with ensemble_of(server(1, *first), server(2, *second)) as ensemble:
        await _exchange(ensemble)
        assert warnings_in(caplog) == []


@pytest.mark.parametrize(
    ("first", "second"),
    [(SECRET.texts, OTHER.texts), (SECRET.texts, ()), ((), SECRET.texts)],
    ids=["another", "none there", "none here"],
)
async def test_servers_that_share_none_do_not_and_both_say_what_to_do(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture, first: Sequence[str], second: Sequence[str]
) -> None:
    async with ensemble_of(server(1, *first), server(2, *second), settles=False) as ensemble:
        ensemble[1].port.dial(-1, 2)
        ensemble.tell(1, 2, vote(1))
        ensemble.tell(2, 1, vote(2))
        for _ in range(5):
            await ensemble.settle()
            mock_clock.jump(1)
        assert ensemble[1].links == [("broke", -1, 0)]
        assert ensemble[2].links == ensemble[1].votes == ensemble[2].votes == []
        said = warnings_in(caplog)
        assert any(line.startswith("a connection from 127.0.0.1") for line in said)
        assert any(line.startswith("gossip to server 2 at") for line in said)
        assert any(line.startswith("gossip to server 1 at") for line in said)
        assert all("zkstore.ensembleSecret" in line for line in said)
        assert not any(text in line for line in said for text in (*SECRET.texts, *OTHER.texts))
        assert len(said) <= 5, "what repeats is held back"


async def test_an_ensemble_is_given_a_secret_server_by_server(mock_clock: MockClock) -> None:
    secret = SECRET.texts
    for first, second in (
        (server(1), server(2, *secret, is_optional=True)),
        (server(1, *secret, is_optional=True), server(2, *secret, is_optional=True)),
        (server(1, *secret, is_optional=True), server(2, *secret)),
        (server(1, *OTHER.texts, is_optional=True), server(2, *secret, is_optional=True)),
    ):
        async with ensemble_of(first, second) as ensemble:
            await _exchange(ensemble)


async def test_an_unauthenticated_peer_does_not_learn_whether_it_could_be_a_member(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with ensemble_of(server(1, *SECRET.texts), server(2, *SECRET.texts)) as ensemble:
        ensemble[1].port.admission.admits = lambda server_id: True
        ensemble[1].port.admission.elders.clear()
        for sender in (2, 9):  # one that is a member, and one that would like to observe
            for said in (
                encode_hello(Hello(VERSION, LINK, sender, 1, b"e" * 16)),
                encode_hello(Hello(VERSION, LINK, sender, 1, b"e" * 16, (), {"nonce": b"short"})),
            ):
                stranger = await RawPeer(ensemble, 1).say(framed(said, message_codec.encode(join(sender))))
                [reply] = stranger.hear()
                assert "gives no proof that it belongs to this ensemble" in decode_hello_reply(reply).refusal
                assert stranger.is_hung_up_on()
                stranger.close()
        assert ensemble[1].links == []
        assert ensemble[1].port.admission.elders == set()
        assert ensemble[1].port.reaches(2), "and the one whose name was used is not disturbed"


@pytest.mark.parametrize(
    "second",
    [
        encode_fields({"proofs": [bytes(32)]}),
        encode_fields({"proofs": []}),
        encode_fields({"proofs": 7}),
        encode_fields({"proofs": [None, 3, "x", {}] * 9}),
        encode_fields({}),
        b"\xc1",
        message_codec.encode(join(2)),
        message_codec.encode(vote(2)),
    ],
)
async def test_a_peer_without_the_secret_gets_no_further(mock_clock: MockClock, second: bytes) -> None:
    async with ensemble_of(server(1, *SECRET.texts), server(2, *SECRET.texts)) as ensemble:
        stranger = await RawPeer(ensemble, 1).say(framed(hello_of(2)))
        [reply] = stranger.hear()
        assert decode_hello_reply(reply).refusal == ""
        await stranger.say(framed(second, message_codec.encode(join(2))))
        [last] = stranger.hear()
        assert b"proof\xc4" not in last, "it proves nothing to who has proved nothing"
        assert stranger.is_hung_up_on()
        assert ensemble[1].links == []
        stranger.close()


async def _eavesdrop(ensemble: Ensemble) -> tuple[bytes, bytes]:
    """Record what a server that knows the secret sends during a successful handshake."""
    hello = hello_of(2)
    member = await RawPeer(ensemble, 1).say(framed(hello))
    [reply] = member.hear()
    proofs = encode_fields({"proofs": SECRET.prove(DIALLED, hello, reply)})
    await member.say(framed(proofs))
    [verdict] = member.hear()
    fields = decode_fields(verdict)
    assert SECRET.matching([fields["proof"]], WAS_DIALLED, hello, reply, b"") is not None
    assert ensemble[1].links[-1][0] == "accepted"
    member.close()
    await ensemble.settle()
    return hello, proofs


async def test_a_recorded_handshake_cannot_be_replayed(mock_clock: MockClock) -> None:
    async with ensemble_of(server(1, *SECRET.texts), server(2, *SECRET.texts)) as ensemble:
        hello, proofs = await _eavesdrop(ensemble)
        before = len(ensemble[1].links)
        stranger = await RawPeer(ensemble, 1).say(framed(hello, proofs))
        assert "a different secret" in decode_fields(stranger.hear()[-1])["refusal"]
        assert len(ensemble[1].links) == before
        stranger.close()


class Impostor:
    """A fake server that listens at a member's address."""

    def __init__(self) -> None:
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.address = self._listening.getsockname()
        self._reader = FrameReader(limits.PEER_HANDSHAKE_BYTES_MAX)

    def take_call(self) -> bytes:
        """Return the first message of the server that has dialled."""
        self._listening.settimeout(DEADLINE_S)
        self._called, _ = self._listening.accept()
        self._called.settimeout(DEADLINE_S)
        return self.hear()

    def say(self, body: bytes) -> None:
        self._called.sendall(framed(body))

    def hear(self) -> bytes:
        """The next message; b"" for a connection that is closed."""
        while data := self._called.recv(1 << 16):
            for body in self._reader.read(data):
                return body
        return b""

    def close(self) -> None:
        self._called.close()
        self._listening.close()


async def _be_dialled(ensemble: Ensemble, impostor: Impostor) -> bytes:
    ensemble[1].port.set_members({2: [impostor.address]})
    await ensemble.settle()
    return impostor.take_call()


async def test_a_servers_proof_cannot_be_reflected_back_to_it(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with ensemble_of(server(1, *SECRET.texts)) as ensemble:
        impostor = Impostor()
        await _be_dialled(ensemble, impostor)
        impostor.say(encode_hello_reply(HelloReply(VERSION, 2, b"", "", {"nonce": bytes(32)})))
        await ensemble.settle()
        [its_own] = decode_fields(impostor.hear())["proofs"]
        impostor.say(encode_fields({"proof": its_own, "refusal": ""}))
        await ensemble.settle()
        assert impostor.hear() == b""
        assert not ensemble[1].port.reaches(2)
        assert "server 2 has a different secret from this server" in warnings_in(caplog)[-1]
        impostor.close()


async def test_a_server_does_not_solve_its_own_challenge_for_others(mock_clock: MockClock) -> None:
    async with ensemble_of(server(1, *SECRET.texts)) as ensemble:
        impostor = Impostor()
        mirror = await RawPeer(ensemble, 1).say(framed(await _be_dialled(ensemble, impostor)))
        [challenge] = mirror.hear()
        impostor.say(challenge)
        await ensemble.settle()
        assert impostor.hear() == b""
        impostor.close()
        mirror.close()


async def test_a_peer_that_replies_without_a_proof_is_sent_nothing(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    """That is an early server of version 5, or an impostor at a member's address."""
    async with ensemble_of(server(1, *SECRET.texts)) as ensemble:
        impostor = Impostor()
        await _be_dialled(ensemble, impostor)
        ensemble.tell(1, 2, vote(1))
        impostor.say(encode_hello_reply(HelloReply(VERSION, 2, b"e" * 16, "")))
        await ensemble.settle()
        assert impostor.hear() == b""
        assert ensemble[1].port.admission.elders == set()
        assert "it gives no proof that it belongs to this ensemble" in warnings_in(caplog)[-1]
        impostor.close()


async def test_a_peer_that_falls_silent_before_the_proof_is_disconnected(
    mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with ensemble_of(server(1, *SECRET.texts), server(2, *SECRET.texts)) as ensemble:
        halves = framed(encode_fields({"proofs": [bytes(32)]}))[:9]
        silent = await RawPeer(ensemble, 1).say(framed(hello_of(2, purpose=GOSSIP)))
        slow = await RawPeer(ensemble, 1).say(framed(hello_of(2)) + halves)
        mock_clock.jump(limits.PEER_HANDSHAKE_TIMEOUT_MS / 1000 + 0.2)
        await ensemble.settle()
        for stranger in (silent, slow):
            assert stranger.is_hung_up_on()
            stranger.close()
        assert all("no handshake within 5000 ms" in line for line in warnings_in(caplog))


async def test_unauthenticated_connections_are_evicted_for_new_ones(mock_clock: MockClock) -> None:
    async with ensemble_of(server(1, *SECRET.texts), server(2, *SECRET.texts)) as ensemble:
        crowd = [RawPeer(ensemble, 1) for _ in range(limits.PEER_PENDING_HANDSHAKES_MAX + 1)]
        for stranger in crowd:
            await stranger.say(framed(hello_of(2)))
        assert crowd[0].is_hung_up_on()
        await ensemble.link(2, 1)
        for stranger in crowd:
            stranger.close()


async def test_handshake_fields_of_a_later_version_are_ignored() -> None:
    said = {"versions": [5, 9], "anything": {"else": None}, "nonce": bytes(32)}
    hello = Hello(VERSION, GOSSIP, 1, 2, b"", (("h", 1), ("longer", 2)), said)
    assert decode_hello(encode_hello(hello)) == hello
    nowhere = hello._replace(addresses=())
    assert decode_hello(encode_hello(nowhere)) == nowhere
    reply = HelloReply(VERSION, 2, b"", "", said)
    assert decode_hello_reply(encode_hello_reply(reply)) == reply


@pytest.mark.parametrize("dials", [1, 2], ids=["it answers", "it calls"])
async def test_a_server_with_another_secret_is_heard_until_it_falls_silent(
    mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch, dials: int
) -> None:
    first, second = server(1, *SECRET.texts), server(2, *OTHER.texts)
    (second if dials == 1 else first).port.shun({dials})
    monkeypatch.setattr(admission, "monotonic_ms", lambda: 0)
    async with ensemble_of(first, second):
        assert (first.port.heard, first.port.reaches(2)) == ({2}, False)
        monkeypatch.setattr(admission, "monotonic_ms", lambda: 10_000)
        assert not first.port.heard
