"""The fake Apache leader, and an observer that follows it through faults."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.apache.observation import Observation
from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.ensemble import Ensemble
from tools.harness.fake_apache.leader import Leader
from tools.harness.fake_apache.server import copy_tree
from zkstore.apache import conversion, packets
from zkstore.apache.packets import Packet, PacketStream
from zkstore.apache.translation import translate
from zkstore.model import txns
from zkstore.protocol import records
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import CreateMode, Opcode

SESSION = 0x6500000000000001
OPEN = ((31, "world", "anyone"),)
IP = (("ip", "10.0.0.7"),)


def check(observation: Observation, ensemble: Ensemble) -> None:
    tree = ensemble.trees[-1]
    assert observation.replica.tree.records == dict(conversion.records(copy_tree(tree), lambda _: None))
    assert observation.replica.tree.sessions == conversion.sessions(tree)
    assert observation.differences == []


COUNTS = st.integers(0, 8)
STEPS = st.lists(
    st.tuples(st.sampled_from(("follow", "rejoin", "restart", "elect", "lose")), COUNTS, COUNTS, st.integers(1, 999)),
    max_size=6,
)


@settings(max_examples=trials(40), deadline=None)
@given(st.integers(0, 1 << 32), STEPS)
def test_an_observer_has_the_ensembles_tree_whatever_happens(seed: int, steps: list[tuple[str, int, int, int]]) -> None:
    ensemble, observation = Ensemble(seed), Observation()
    ensemble.run(10)
    observation.connect(Leader(ensemble))
    check(observation, ensemble)
    for step, count, meanwhile, piece_bytes in steps:
        if step == "follow":
            ensemble.run(count)
            observation.talk(piece_bytes)
        else:
            if step == "restart":
                observation.crash()
            else:
                observation.lose()
            if step == "elect":
                ensemble.elect()
            ensemble.run(count)
            if step == "lose":  # a leader whose proposals never reached a quorum
                ensemble.elect()
                ensemble.run(meanwhile)
                observation.connect(Leader(ensemble, serves=False))
                observation.lose()
                ensemble.elect(lost=meanwhile)
            observation.connect(
                Leader(ensemble, kept=4, reads_log=False, meanwhile=lambda n=meanwhile: ensemble.run(n))
            )
        check(observation, ensemble)


# --- synchronisation ------------------------------------------------------------------------------


def exchanged(leader: Leader, *said: Packet) -> list[Packet]:
    stream = PacketStream(1 << 20)
    for packet in said:
        leader.receive(packet.encode())
    stream.feed(leader.take_output())
    return list(iter(stream.take, None))


def joined(leader: Leader, position: int) -> list[Packet]:
    exchanged(leader, Packet(packets.OBSERVER_INFO, 0, packets.learner_info(101)))
    return exchanged(leader, Packet(packets.ACK_EPOCH, position, formats.i32(-1)))


@pytest.fixture
def ensemble() -> Ensemble:
    """Ten txns in epoch 1, and as many in epoch 3."""
    made = Ensemble(5)
    made.run(10)
    made.elect()
    made.elect()
    made.run(10)
    return made


@pytest.mark.parametrize(
    ("position", "options", "answer", "first"),
    [
        (0x30000000A, {}, (packets.DIFF, 0x30000000A), None),
        (0x300000008, {}, (packets.DIFF, 0x30000000A), 0x300000009),
        (0x100000009, {}, (packets.DIFF, 0x30000000A), 0x10000000A),
        (0x300000000, {}, (packets.DIFF, 0x30000000A), 0x300000001),
        (0x30000000B, {}, (packets.TRUNC, 0x30000000A), None),
        (0x10000000C, {}, None, None),
        (0x100000003, {"kept": 5}, (packets.DIFF, 0x30000000A), 0x100000004),
        (0x100000003, {"kept": 5, "reads_log": False}, None, None),
        (0x400000000, {}, None, None),
        (0, {}, None, None),
    ],
)
def test_a_learner_is_synchronised_from_its_last_zxid(
    ensemble: Ensemble, position: int, options: dict[str, int], answer: tuple[int, int] | None, first: int | None
) -> None:
    leader = Leader(ensemble, **options)
    if answer is None:
        exchanged(leader, Packet(packets.OBSERVER_INFO, 0, packets.learner_info(101)))
        leader.receive(Packet(packets.ACK_EPOCH, position, formats.i32(-1)).encode())
        assert leader.sync_kind == packets.SNAP
        return
    got = joined(leader, position)
    assert (got[0].kind, got[0].zxid) == answer
    assert [packet.kind for packet in got[-1:]] == [packets.NEW_LEADER]
    sent = [packet.zxid for packet in got if packet.kind == packets.PROPOSAL]
    assert sent[:1] == ([first] if first else [])
    assert sent == [packet.zxid for packet in got if packet.kind == packets.COMMIT]


# --- requests -------------------------------------------------------------------------------------


class Client:
    """A client of the observer, whose requests are forwarded."""

    def __init__(self, ensemble: Ensemble) -> None:
        self.leader = Leader(ensemble)
        joined(self.leader, ensemble.zxid)
        exchanged(self.leader, Packet(packets.ACK, ensemble.epoch << 32))
        self.cxid = 0
        self.ask(Opcode.CREATE_SESSION, formats.i32(30_000))

    def ask(self, opcode: int, body: bytes, identities: tuple[tuple[str, str], ...] | None = IP) -> txns.Txn:
        """Return the txn that the leader makes of the request."""
        self.cxid += 1
        data = packets.request(SESSION, self.cxid, opcode, body)
        *_, reply = exchanged(self.leader, Packet(packets.REQUEST, -1, data, identities))
        assert reply.kind == packets.INFORM and reply.data is not None
        translated = translate(reply.data)
        assert (translated.session_id, translated.cxid) == (SESSION, self.cxid)
        return translated.txn


def test_requests_become_txns(ensemble: Ensemble) -> None:
    client = Client(ensemble)
    ours = ensemble.trees[-1].sessions[SESSION]
    assert ours == 30_000
    queue = client.ask(Opcode.CREATE, records.CreateRequest(b"/queue", b"", OPEN, 0).encode())
    assert isinstance(queue, txns.CreateTxn) and queue.path == b"/queue"
    for number in range(2):
        mode = CreateMode.EPHEMERAL_SEQUENTIAL
        item = client.ask(Opcode.CREATE2, records.CreateRequest(b"/queue/n", b"", OPEN, mode).encode())
        assert isinstance(item, txns.CreateTxn)
        assert (item.path, item.owner) == (b"/queue/n%010d" % number, SESSION)
    changed = client.ask(Opcode.SET_DATA, records.SetDataRequest(b"/queue", b"x", 0).encode())
    assert isinstance(changed, txns.SetDataTxn) and changed.version == 1
    closed = client.ask(Opcode.CLOSE_SESSION, b"")
    assert isinstance(closed, txns.CloseSessionTxn)
    assert set(closed.paths) == {b"/queue/n0000000000", b"/queue/n0000000001"}


def test_a_failed_request_becomes_an_error_txn(ensemble: Ensemble) -> None:
    client = Client(ensemble)
    create = records.CreateRequest(b"/mine", b"", ((1, "world", "anyone"),), CreateMode.EPHEMERAL)
    client.ask(Opcode.CREATE, create.encode())
    for opcode, request, identities, code in (
        (Opcode.CREATE, create, IP, -110),
        (Opcode.CREATE, create._replace(path=b"/mine/a"), IP, -102),
        (Opcode.SET_DATA, records.SetDataRequest(b"/mine", b"", -1), IP, -102),
        (Opcode.DELETE, records.DeleteRequest(b"/mine", 7), IP, -103),
        (Opcode.DELETE, records.DeleteRequest(b"/gone", -1), IP, -101),
        (Opcode.DELETE, records.DeleteRequest(b"/mine", -1), None, -5),
        (Opcode.MULTI, MultiRequest((Op(Opcode.DELETE, records.DeleteRequest(b"/mine", 7)),)), IP, -103),
    ):
        refused = client.ask(opcode, request.encode(), identities)
        assert isinstance(refused, txns.ErrorTxn)
        assert refused.code == code


def test_a_session_belongs_to_the_server_that_its_client_is_at(ensemble: Ensemble) -> None:
    before, after = Client(ensemble), Leader(ensemble)
    joined(after, ensemble.zxid)
    exchanged(after, Packet(packets.ACK, ensemble.epoch << 32))
    for session_id, is_valid in ((SESSION, True), (0, False)):
        (reply,) = exchanged(after, Packet(packets.REVALIDATE, -1, packets.revalidation(session_id, 30_000)))
        assert packets.validity(reply.data) == (session_id, is_valid)
    moved = before.ask(Opcode.DELETE, records.DeleteRequest(b"/gone", -1).encode())
    assert isinstance(moved, txns.ErrorTxn) and moved.code == -118
    ensemble.expire(SESSION)
    gone = before.ask(Opcode.CLOSE_SESSION, b"")
    assert isinstance(gone, txns.ErrorTxn) and gone.code == -112


def test_sync_and_pings_are_answered_behind_what_was_written_before(ensemble: Ensemble) -> None:
    leader = Client(ensemble).leader
    ensemble.run(2)
    data = packets.request(SESSION, 9, Opcode.SYNC, records.PathRequest(b"/").encode())
    replies = exchanged(leader, Packet(packets.REQUEST, -1, data, ()))
    assert [packet.kind for packet in replies] == [packets.INFORM, packets.INFORM, packets.SYNC]
    leader.ping()
    assert exchanged(leader) == [Packet(packets.PING, ensemble.zxid)]
    exchanged(leader, Packet(packets.PING, ensemble.zxid, packets.touched_sessions([(SESSION, 30_000)])))
    assert leader.reported_sessions == [(SESSION, 30_000)]
