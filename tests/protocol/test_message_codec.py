"""Messages between servers round-trip, and invalid ones are refused."""

from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore import limits
from zkstore.errors import PeerMessageError, ProtocolError
from zkstore.protocol import field_checks
from zkstore.protocol import message_codec as codec
from zkstore.protocol import messages as m
from zkstore.protocol.messages import Message

servers = st.integers(0, 2**63 - 1)
epochs = st.integers(0, limits.EPOCH_MAX)
zxids = st.integers(0, (1 << 63) - 1)
counts = st.integers(0, (1 << 63) - 1)
longs = st.integers(-(1 << 63), (1 << 63) - 1)
ints = st.integers(-(1 << 31), (1 << 31) - 1)
crcs = st.integers(0, 0xFFFFFFFF)
blobs = st.binary(max_size=40)
texts = st.text(max_size=20)
identities = st.lists(st.tuples(texts, texts), max_size=3).map(tuple)
ports = st.integers(0, 65535)
ensembles = st.binary(min_size=16, max_size=16)
claims = st.lists(st.tuples(st.integers(0, 4095), counts, ints, blobs), max_size=3).map(tuple)
sessions = st.lists(st.tuples(longs, ints, blobs), max_size=3).map(tuple)
forwards = st.builds(
    m.Forward, st.sampled_from([m.FORWARD, m.FORWARD_LOCAL]), counts, longs, ints, ints, blobs, identities, ports
)
starts = st.lists(st.builds(m.EpochStart, epochs, zxids, longs, st.booleans()), max_size=3).map(tuple)
lineages = st.none() | st.builds(
    m.Lineage,
    starts,
    zxids,
    zxids,
    epochs,
    epochs,
    counts,
    st.booleans(),
    st.booleans(),
    longs,
    longs,
    members_crc=crcs,
    writes=st.none() | st.builds(m.Writes, counts, counts, longs),
)
anything = st.one_of(
    st.builds(
        m.Vote,
        st.just(m.VOTE),
        servers,
        st.integers(0, 3),
        counts,
        servers,
        st.integers(-1, 99),
        zxids,
        counts,
        lineages,
    ),
    st.builds(
        m.Join,
        st.just(m.JOIN),
        counts,
        servers,
        st.just(b"") | ensembles,
        epochs,
        counts,
        st.integers(0, 3),
        crcs,
        lineages,
    ),
    st.builds(m.NewEpoch, st.just(m.NEW_EPOCH), epochs, ensembles, lineages),
    st.builds(m.EpochAck, st.just(m.EPOCH_ACK), epochs, st.just(-1) | epochs, zxids, crcs),
    st.builds(m.Truncate, st.just(m.TRUNCATE), zxids),
    st.builds(m.Position, st.just(m.POSITION), zxids, crcs),
    st.builds(
        m.SnapshotBegin, st.just(m.SNAPSHOT_BEGIN), zxids, crcs, st.integers(0, (1 << 64) - 1), st.none() | counts
    ),
    st.builds(m.SnapshotRows, st.just(m.SNAPSHOT_ROWS), st.lists(st.tuples(blobs, blobs), max_size=3).map(tuple)),
    st.builds(m.SnapshotEnd, st.just(m.SNAPSHOT_END), sessions),
    st.builds(m.Propose, st.just(m.PROPOSE), blobs, zxids, claims),
    st.builds(m.NewLeader, st.just(m.NEW_LEADER), epochs, zxids, crcs),
    st.builds(m.NewLeaderAck, st.just(m.NEW_LEADER_ACK), epochs),
    st.builds(m.Enrol, st.just(m.ENROL), epochs),
    st.builds(m.UpToDate, st.just(m.UP_TO_DATE), epochs, zxids, st.none() | counts),
    st.builds(m.Ack, st.just(m.ACK), zxids),
    st.builds(m.LeaderAck, st.just(m.LEADER_ACK), zxids),
    st.builds(m.Commit, st.just(m.COMMIT), zxids),
    st.builds(m.Ping, st.just(m.PING), counts, zxids),
    st.builds(m.Pong, st.just(m.PONG), counts, zxids, st.lists(longs, max_size=3).map(tuple), st.booleans()),
    st.builds(m.HandOver, st.just(m.HAND_OVER), servers),
    st.builds(m.Refusal, st.just(m.REFUSAL), texts),
    forwards,
    st.builds(m.Forwards, st.just(m.FORWARDS), st.lists(forwards, max_size=3).map(tuple)),
    st.builds(m.Revalidate, st.just(m.REVALIDATE), counts, longs, ints, blobs, identities, ports),
    st.builds(m.Revalidated, st.just(m.REVALIDATED), counts, ints, st.none() | zxids),
    st.builds(m.Touched, st.just(m.TOUCHED), counts, epochs, st.none() | counts),
    st.builds(m.SyncRequest, st.just(m.SYNC_REQUEST), counts),
    st.builds(m.Synced, st.just(m.SYNCED), counts, zxids),
    st.builds(m.Query, st.just(m.QUERY), counts, blobs),
    st.builds(m.QueryReply, st.just(m.QUERY_REPLY), counts, texts, blobs),
)


@given(message=anything)
def test_every_message_round_trips(message: Message) -> None:
    decoded = codec.decode(codec.encode(message))
    assert decoded == message and type(decoded) is type(message)


@given(message=anything, data=st.data())
def test_a_cut_or_lengthened_message_is_refused(message: Message, data: st.DataObject) -> None:
    encoded = codec.encode(message)
    for wrong in (encoded[: data.draw(st.integers(0, len(encoded) - 1))], encoded + b"\x00"):
        with pytest.raises(PeerMessageError):
            codec.decode(wrong)


@pytest.mark.parametrize(
    ("sample", "config_version"), [("93200703", None), ("94200703cf0000000100000002", 0x1_0000_0002)], ids=["8", "9"]
)
def test_a_touched_of_each_protocol_version_keeps_its_bytes(sample: str, config_version: int | None) -> None:
    touched = m.Touched(m.TOUCHED, 7, 3, config_version)
    assert codec.encode(touched).hex() == sample and codec.decode(bytes.fromhex(sample)) == touched


@pytest.mark.parametrize(("sample", "patient_ms"), [("930d0307", None), ("940d0307cd2710", 10_000)])
def test_an_up_to_date_of_each_protocol_version_keeps_its_bytes(sample: str, patient_ms: int | None) -> None:
    up_to_date = m.UpToDate(m.UP_TO_DATE, 3, 7, patient_ms)
    assert codec.encode(up_to_date).hex() == sample and codec.decode(bytes.fromhex(sample)) == up_to_date


@given(data=st.binary(max_size=60))
def test_random_bytes_are_a_message_or_an_error(data: bytes) -> None:
    try:
        message = codec.decode(data)
    except PeerMessageError:
        return
    assert codec.decode(codec.encode(message)) == message


@given(
    message=anything,
    wrong=st.sampled_from([None, True, 1.5, "x", b"\xff", -(1 << 63), (1 << 64) - 1, [], [[]], {}]),
    data=st.data(),
)
def test_a_field_of_another_type_or_beyond_its_bounds_never_passes_unchecked(
    message: Message, wrong: Any, data: st.DataObject
) -> None:
    fields: list[Any] = list(message)
    fields[data.draw(st.integers(0, len(fields) - 1))] = wrong
    try:
        decoded = codec.decode(msgpack.packb(fields))
    except PeerMessageError:
        return
    # An accepted message has its declared types: it round-trips again, and has no True in place of a number.
    assert codec.decode(codec.encode(decoded)) == decoded
    assert not any(field is None or isinstance(field, float) for field in decoded)
    assert [isinstance(field, bool) for field in decoded] == [isinstance(field, bool) for field in message]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ([m.ACK, -1], "Ack.zxid is -1"),
        ([m.ACK, True], "Ack.zxid is True"),
        ([m.ACK], "a Ack with 1 fields; it has 2"),
        ([m.JOIN, 1, 1, b"short", 0, 0, 3, 0], "Join.ensemble_id is b'short'"),
        ([m.JOIN, 1, 1, b"", 0, 0, 4, 0], "Join.enrolment is 4"),
        ([m.NEW_EPOCH, 1 << 31, b"e" * 16], "NewEpoch.epoch is 2147483648"),
        ([m.VOTE, 1, 4, 1, 1, 0, 0, 0], "Vote.state is 4"),
        ([m.REFUSAL, "x" * 4097], "Refusal.reason is 'xxx"),
        ([m.PROPOSE, b"", 0, [[4096, 1, 0, b""]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, 1, 0, b""], [-1, 1, 0, b""]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, -1, 0, b""]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, 1, 1 << 31, b""]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, True, 0, b""]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, 1, 0, "x"]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [[0, 1, 0]]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, [7]], "Propose.claims is"),
        ([m.PROPOSE, b"", 0, 7], "Propose.claims is"),
        ([m.SNAPSHOT_ROWS, [[b"k"]]], "SnapshotRows.rows is"),
        ([m.FORWARD, 1, 1, 1, 1, b"", [["ip", 7]], 1], "Forward.identities is"),
        ([m.FORWARD, 1, 1, 1, 1, b"", [["ip", {}]], 1], "Forward.identities is"),
        ([m.FORWARD, -1, 1, 1, 1, b"", [], 1], "Forward.ticket is"),
        ([m.FORWARD, True, 1, 1, 1, b"", [], 1], "Forward.ticket is"),
        ([m.FORWARD, 1, 1 << 63, 1, 1, b"", [], 1], "Forward.session_id is"),
        ([m.FORWARD, 1, 1, 1 << 31, 1, b"", [], 1], "Forward.xid is"),
        ([m.FORWARD, 1, 1, 1, "1", b"", [], 1], "Forward.opcode is"),
        ([m.FORWARD_LOCAL, 1, 1, 1, 1, "body", [], 1], "Forward.body is"),
        ([m.FORWARD, 1, 1, 1, 1, b"", [], 65536], "Forward.port is"),
        ([m.FORWARD, 1, 1, 1, 1, b"", [], "1"], "Forward.port is"),
        ([m.FORWARDS, [[m.FORWARD, -1, 1, 1, 1, b"", [], 1]]], "Forwards.forwards is"),
        ([m.FORWARDS, [[m.FORWARD, 1, 1, 1, 1, b"", [["ip", {}]], 1]]], "Forwards.forwards is"),
        ([m.FORWARDS, [[m.PING, 1, 1, 1, 1, b"", [], 1]]], "Forwards.forwards is"),
        ([m.FORWARDS, [[m.FORWARD, 1, 1, 1, 1, b"", [["ip", ip]], 1] for ip in ("a", b"a")]], "Forwards.forwards is"),
        ([m.FORWARDS, [[m.FORWARD, True, True, True, True, b"", [], True]]], "Forwards.forwards is"),
        ([m.FORWARDS, [7]], "Forwards.forwards is"),
        ([m.FORWARDS, 7], "Forwards.forwards is"),
        ([99, 1], "has an unknown kind"),
        ([], "has an unknown kind"),
        (7, "has an unknown kind"),
    ],
)
def test_the_error_names_what_is_wrong(fields: object, text: str) -> None:
    with pytest.raises(PeerMessageError) as caught:
        codec.decode(msgpack.packb(fields))
    assert text in str(caught.value)
    assert isinstance(caught.value, ProtocolError)


def test_text_that_is_no_utf8_is_refused() -> None:
    with pytest.raises(PeerMessageError, match="are not a valid message"):
        codec.decode(b"\x92\x13\xa1\xff")


def test_a_message_that_is_too_long_is_not_even_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_MESSAGE_BYTES_MAX", 1_000)  # the real bound is gigabytes
    with pytest.raises(PeerMessageError, match="1001 bytes; the limit is 1000"):
        codec.decode(b"\x00" * 1_001)


def test_nesting_without_end_is_refused() -> None:
    with pytest.raises(PeerMessageError):
        codec.decode(b"\x91" * 100_000)


def test_the_cache_of_validated_identities_is_bounded() -> None:
    many = tuple(("ip", f"10.0.{number}") for number in range(2_000))
    for one in many:
        message = m.Forward(m.FORWARD, 1, 1, 1, 1, b"", (one,))
        assert codec.decode(codec.encode(message)) == message
    long = m.Forward(m.FORWARD, 1, 1, 1, 1, b"", many[:100])
    assert codec.decode(codec.encode(long)) == long
    assert 0 < len(field_checks._right_identities) <= 1_024
    assert many[:100] not in field_checks._right_identities
