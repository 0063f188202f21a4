"""Protocol version negotiation between servers of different releases."""

from __future__ import annotations

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.errors import ProtocolError
from zkstore.net.peers.admission import PeerAdmission
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.peers.frames import LINK, Hello, HelloReply, decode_hello_reply, encode_hello, encode_hello_reply
from zkstore.net.peers.handshake import IncomingHandshake, OutgoingHandshake
from zkstore.protocol.versions import DEFAULT_SUPPORT, Versions, VersionSupport

SECRET = EnsembleSecret(("a secret that is long enough",))
OLD, NEW = Versions(5, 5), Versions(5, 6)
RANGES = st.tuples(st.integers(1, 9), st.integers(0, 4)).map(lambda pair: Versions(pair[0], sum(pair)))


def make_admission(
    server_id: int, versions: Versions, secret: EnsembleSecret | None = None, holds: bool = False
) -> PeerAdmission:
    return PeerAdmission(server_id, lambda server_id: server_id in (1, 2), secret, VersionSupport(versions, holds))


def meet(dialler: PeerAdmission, dialled: PeerAdmission, change: bytes = b"", into: bytes = b"") -> str:
    """Let server 1 dial server 2, with `change` replaced by `into` in transit. Return why it fails, or ""."""
    calling, answering = OutgoingHandshake(dialler, LINK, 2), IncomingHandshake(dialled)
    said: bytes | None = calling.hello_bytes
    while said is not None:
        answered = answering.take(said.replace(change, into) if change else said)
        try:
            said = calling.take(answered.reply.replace(change, into) if change else answered.reply)
        except ProtocolError as error:
            return str(error)
        if answered.refusal:
            return answered.refusal
    return ""


@given(RANGES, RANGES, st.sampled_from([None, SECRET]))
def test_servers_connect_if_they_share_a_version(
    ours: Versions, theirs: Versions, secret: EnsembleSecret | None
) -> None:
    shared = set(range(ours.least, ours.most + 1)) & set(range(theirs.least, theirs.most + 1))
    assert ours.common(theirs) == theirs.common(ours) == max(shared, default=None)
    first, second = make_admission(1, ours, secret), make_admission(2, theirs, secret)
    first.ensemble_version = second.ensemble_version = 1
    reason = meet(first, second)
    assert (not reason) == bool(shared)
    if shared:
        assert (first.abilities, second.abilities) == ({2: VersionSupport(theirs)}, {1: VersionSupport(ours)})
    else:
        assert "run compatible releases of zkstore" in reason
        assert first.abilities == second.abilities == {}


def test_a_server_announces_that_it_holds_the_ensembles_version() -> None:
    first, second = make_admission(1, NEW, holds=True), make_admission(2, NEW)
    assert meet(first, second) == ""
    assert (first.abilities[2].holds, second.abilities[1].holds) == (False, True)


def test_only_a_server_that_announces_it_is_known_to_take_leader_acks() -> None:
    first, second = make_admission(1, NEW), make_admission(2, NEW)
    first.ability = DEFAULT_SUPPORT
    assert meet(first, second) == ""
    assert (first.abilities[2].takes_leader_acks, second.abilities[1].takes_leader_acks) == (False, True)
    assert meet(make_admission(1, NEW), second) == ""
    assert not second.abilities[1].takes_leader_acks, "it came back as an older release"


@pytest.mark.parametrize(("said", "changed"), [(b"\xa4most\x06", b"\xa4most\x05"), (b"\xa5holds", b"\xa5holdt")])
def test_the_announced_versions_cannot_be_tampered_with(said: bytes, changed: bytes) -> None:
    first, second = make_admission(1, NEW, SECRET, holds=True), make_admission(2, NEW, SECRET, holds=True)
    assert meet(first, second) == ""
    first.abilities.clear()
    second.abilities.clear()
    assert "a different secret" in meet(first, second, said, changed)
    assert first.abilities == second.abilities == {}


def test_the_handshake_is_compatible_with_the_first_release() -> None:
    """That release requires version 5, reads four addresses, and accepts no extra field in a reply."""
    ours = make_admission(1, NEW)
    [magic, version, purpose, sender, receiver, ensemble_id, addresses] = msgpack.unpackb(
        OutgoingHandshake(ours, LINK, 2).hello_bytes
    )
    assert (magic, version, purpose, sender, receiver, ensemble_id) == ("zkstore peer", 5, LINK, 1, 2, b"")
    assert all(len(address) == 2 for address in addresses[:4])
    answered = IncomingHandshake(ours).take(encode_hello(Hello(5, LINK, 2, 1, b"", (("h", 1),))))
    assert msgpack.unpackb(answered.reply) == ["zkstore peer", 5, 1, b"", ""]
    assert ours.abilities == {2: VersionSupport(OLD)}
    assert OutgoingHandshake(ours, LINK, 2).take(encode_hello_reply(HelloReply(5, 2, b"", ""))) is None


def test_a_server_that_is_too_old_for_the_ensemble_is_told_so() -> None:
    old, new = make_admission(1, OLD), make_admission(2, NEW)
    new.ensemble_version = 6
    reason = "speaks version 5 of the servers' protocol, and this ensemble has moved to version 6"
    assert reason in meet(old, new)
    assert new.abilities == {}
    answered = IncomingHandshake(new).take(encode_hello(Hello(5, LINK, 1, 2, b"")))
    assert reason in decode_hello_reply(answered.reply).refusal, "also one of the first release"
