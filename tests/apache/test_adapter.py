"""An observer of an Apache ensemble keeps the same tree and gives the same replies, across faults and new leaders."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.apache.observation import OBSERVER, Observation
from tests.replica.client import Ops
from tests.replica.reconfiguring import reconfig
from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.ensemble import Ensemble
from tools.harness.fake_apache.leader import Leader
from tools.harness.fake_apache.server import copy_tree
from zkstore.apache import conversion, packets, txns
from zkstore.apache.adapter import ForeignEnsembleError, LeaderAdapter, ServerIdTakenError, StaleLeaderError
from zkstore.apache.packets import Packet
from zkstore.errors import BadVersionError, MarshallingError, ProtocolError
from zkstore.protocol.opcodes import CreateMode, Opcode


def check_same(observation: Observation, ensemble: Ensemble) -> None:
    """Assert that the observer is in sync and has the ensemble's tree."""
    tree = observation.replica.tree
    assert observation.replica.role.is_serving
    newest = ensemble.bodies[-1:]
    assert tree.zxid in (ensemble.zxid, txns.header_of(newest[0]).zxid if newest else 0)  # An epoch begins with no txn.
    assert tree.records == dict(conversion.records(copy_tree(ensemble.trees[-1]), lambda _: None))
    assert {number: one.timeout_ms for number, one in tree.sessions.items()} == ensemble.trees[-1].sessions
    assert observation.differences == []


@settings(max_examples=trials(120))
@given(st.integers(0, 1 << 32), st.booleans(), st.booleans())
def test_the_tree_is_the_ensembles_whatever_breaks(seed: int, follows: bool, lists_ephemerals: bool) -> None:
    random = Random(seed)
    ensemble, observation = Ensemble(seed, lists_ephemerals=lists_ephemerals), Observation(follows=follows)
    for _ in range(random.randint(1, 6)):
        ensemble.run(random.choice((0, 1, 7, 30)))
        agreed = len(ensemble.bodies)
        leader = Leader(
            ensemble,
            kept=random.choice((1, 10, 500)),
            reads_log=random.random() < 0.5,
            meanwhile=lambda: ensemble.run(random.choice((0, 0, 5))),
            serves=random.random() < 0.7,
        )
        observation.connect(leader)
        for _ in range(random.randint(0, 4)):
            ensemble.run(random.choice((1, 10)))
            leader.ping()
            observation.talk(random.choice((1, 17, 1 << 20)))
            observation.pass_time()
        if leader.serves:
            check_same(observation, ensemble)
            agreed = len(ensemble.bodies)
        random.choice((observation.lose, observation.crash))()
        if random.random() < 0.6:
            ensemble.elect(lost=random.randint(0, len(ensemble.bodies) - agreed))
    observation.connect(Leader(ensemble))
    observation.talk()
    check_same(observation, ensemble)


@pytest.mark.parametrize(("kept", "reads_log", "answer"), [(500, True, packets.DIFF), (1, False, packets.SNAP)])
def test_a_reconnecting_observer_gets_the_txns_it_missed(kept: int, reads_log: bool, answer: int) -> None:
    ensemble, observation = Ensemble(3), Observation()
    ensemble.run(20)
    observation.connect(Leader(ensemble))
    observation.lose()
    ensemble.run(20)

    leader = Leader(ensemble, kept=kept, reads_log=reads_log)
    observation.connect(leader)
    observation.talk()

    assert leader.sync_kind == answer
    check_same(observation, ensemble)


def test_an_observer_begins_read_only_mode_only_after_its_first_sync_and_also_after_a_restart() -> None:
    ensemble, observation = Ensemble(3), Observation(read_only_mode=True)
    ensemble.run(20)
    for _ in range(200):
        observation.pass_time()
    assert not observation.replica.role.is_serving

    observation.connect(Leader(ensemble))
    for lose_leader in (observation.lose, observation.crash):
        lose_leader()
        for _ in range(200):
            observation.pass_time()
        assert observation.replica.role.is_read_only
        assert observation.replica.tree.zxid == ensemble.zxid


def test_a_leader_behind_the_commit_point_is_refused_only_if_its_tree_differs() -> None:
    ensemble, observation = Ensemble(4), Observation()
    ensemble.run(20)
    observation.connect(Leader(ensemble))
    before = dict(observation.replica.tree.records)
    observation.lose()
    ensemble.elect(lost=5)

    with pytest.raises(ProtocolError, match="was committed here") as refused:
        observation.connect(Leader(ensemble))
    assert not isinstance(refused.value, ForeignEnsembleError)
    assert observation.replica.tree.records == before


@pytest.mark.parametrize("follows", [False, True])
def test_ephemerals_end_with_their_session_though_the_leader_does_not_list_them(follows: bool) -> None:
    """A 3.5 leader does not list them. Many txns may arrive at once, and the log is replayed after a crash."""
    ensemble, observation = Ensemble(3, lists_ephemerals=False), Observation(follows=follows)
    observation.connect(Leader(ensemble))
    for count in (1, 5, 100, 1, 20):
        ensemble.run(count)
        observation.talk()
        check_same(observation, ensemble)
    observation.crash()
    observation.connect(Leader(ensemble))
    check_same(observation, ensemble)


def test_following_under_the_id_of_a_voter_is_refused() -> None:
    """Its acks would count as that voter's, so the leader could commit without a real quorum."""
    ensemble, observation = Ensemble(4), Observation(follows=True)
    ensemble.members = b"server.1=a:1:2:participant\nserver.%d=b:1:2:participant;2181\nversion=0" % OBSERVER

    with pytest.raises(ServerIdTakenError, match=f"server {OBSERVER} "):
        observation.connect(Leader(ensemble))


# --- clients of the observer ----------------------------------------------------------------------


def in_sync(seed: int = 5) -> tuple[Ensemble, Leader, Observation]:
    ensemble, observation = Ensemble(seed), Observation()
    leader = Leader(ensemble)
    observation.connect(leader)
    return ensemble, leader, observation


def test_writes_are_answered_as_by_the_leader_itself() -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()

    assert client.create(b"/x", b"one").path == b"/x"
    assert client.set_data(b"/x", b"two", 0).stat.version == 1
    assert client.set_data(b"/x", b"three", 0).code == BadVersionError.code
    assert client.create2(b"/x/e", b"", CreateMode.EPHEMERAL).stat.ephemeral_owner == client.session_id
    assert client.multi(Ops.create(b"/y"), Ops.check(b"/x", 7), Ops.delete(b"/x")).codes == [0, -103, -2]
    assert client.multi(Ops.create(b"/y"), Ops.set_data(b"/y", b"1"), Ops.delete(b"/y")).codes == [0, 0, 0]
    assert client.get_data(b"/x").data == b"two"
    check_same(observation, ensemble)


def test_an_unparsable_request_gets_its_error_reply_in_order() -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()
    client.send.create(b"/before")
    client.request(Opcode.CREATE, b"\0\0\0\5/")
    client.send.create(b"/after")
    observation.run_disk()
    assert [reply.code for reply in client.replies()] == [0, MarshallingError.code, 0]
    check_same(observation, ensemble)


def test_the_reply_to_a_reconfig_has_the_new_members(monkeypatch: pytest.MonkeyPatch) -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()
    members = b"server.1=a:2888:3888:participant\nversion=100000009"
    txn = formats.RECONFIG, formats.set_data("/zookeeper/config", members, -1)
    monkeypatch.setattr(ensemble, "_write", lambda *request: txn)
    reply = reconfig(client, None, "2")
    assert members in reply.body
    assert reply.body == client.get_data(b"/zookeeper/config").body


def test_a_sync_waits_for_all_that_was_agreed_on_before() -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()
    ensemble.run(20)
    client.sync(b"/")
    check_same(observation, ensemble)


def test_a_session_comes_back_by_the_password_that_every_server_there_knows() -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()
    assert client.password == conversion.password_of(client.session_id)
    client.create(b"/mine", b"", CreateMode.EPHEMERAL)

    observation.lose()
    ensemble.elect()
    observation.connect(Leader(ensemble))
    again = client.reconnect()

    assert again.session_id == client.session_id
    assert again.set_data(b"/mine", b"still").code == 0
    again.close()
    assert b"/mine" not in observation.replica.tree.records
    check_same(observation, ensemble)


def test_a_wrong_password_and_an_expired_session_are_refused() -> None:
    ensemble, _, observation = in_sync()
    client = observation.client()
    assert client.reconnect(password=b"?" * 16).session_id == 0
    ensemble.expire(client.session_id)
    observation.talk()
    assert client.reconnect().session_id == 0


def test_the_leader_is_told_which_sessions_are_active() -> None:
    _, leader, observation = in_sync()
    client = observation.client()
    leader.reported_sessions.clear()
    client.get_data(b"/")
    leader.ping()
    observation.talk()
    assert leader.reported_sessions == [(client.session_id, client.timeout_ms)]


# --- a follower without a vote --------------------------------------------------------------------


def following(seed: int = 6) -> tuple[Ensemble, Leader, Observation]:
    ensemble, observation = Ensemble(seed), Observation(follows=True)
    leader = Leader(ensemble)
    observation.connect(leader)
    ensemble.run(5)
    observation.talk()
    return ensemble, leader, observation


def test_a_follower_logs_what_is_not_committed_and_serves_what_is() -> None:
    ensemble, leader, observation = following()
    committed_zxid = ensemble.zxid
    leader.is_stopped = True
    ensemble.run(5)
    observation.talk()
    assert observation.disk.end[0] == ensemble.zxid
    assert observation.replica.tree.zxid == committed_zxid

    leader.is_stopped = False
    observation.talk()
    check_same(observation, ensemble)


def test_the_barrier_covers_all_that_the_leader_had_proposed() -> None:
    ensemble, leader, observation = following()
    leader.is_stopped = True
    interpreter = observation.interpreter
    assert interpreter is not None
    interpreter.is_exact = True
    ensemble.run(3)
    interpreter.send_barrier()
    assert not interpreter.has_passed_barrier
    observation.talk()
    assert interpreter.has_passed_barrier and interpreter.barrier_zxid == ensemble.zxid
    assert [one.last_zxid - one.first_zxid for one in observation.disk.segments[-3:]] == [0, 0, 0]


def test_the_reply_to_a_lag_request_neither_passes_nor_moves_the_barrier() -> None:
    ensemble, leader, observation = following()
    leader.is_stopped = True
    interpreter = observation.interpreter
    assert interpreter is not None
    interpreter.send_lag_request()
    observation.talk()
    assert (interpreter.lag_replies, interpreter.barrier_zxid) == (1, None)
    interpreter.send_barrier()
    observation.talk()
    barrier_zxid = ensemble.zxid
    ensemble.run(3)
    interpreter.send_lag_request()
    observation.talk()
    assert (interpreter.lag_replies, interpreter.barrier_zxid) == (2, barrier_zxid)


def test_the_reply_to_an_earlier_request_does_not_count_as_the_barrier() -> None:
    ensemble, leader, observation = following()
    leader.is_stopped = True
    interpreter = observation.interpreter
    assert interpreter is not None
    interpreter.send_barrier()
    leader.receive(b"".join(interpreter.to_leader))
    interpreter.to_leader.clear()
    early = leader.take_output()
    ensemble.run(3)
    interpreter.send_barrier()
    interpreter.feed(early)
    assert interpreter.barrier_zxid is None
    observation.talk()
    assert interpreter.has_passed_barrier and interpreter.barrier_zxid == ensemble.zxid


def test_a_leader_without_a_quorum_takes_nothing_back_that_may_have_been_acknowledged() -> None:
    ensemble, leader, observation = following()
    leader.is_stopped = True
    ensemble.run(3)
    observation.talk()
    end_zxid = ensemble.zxid
    observation.keeps_zxid = lambda epoch: end_zxid
    observation.crash()
    ensemble.elect(lost=3)
    with pytest.raises(StaleLeaderError):
        observation.connect(Leader(ensemble))
    assert observation.disk.end[0] == end_zxid
    observation.lose()

    observation.keeps_zxid = lambda epoch: 0
    observation.connect(Leader(ensemble))
    check_same(observation, ensemble)


def test_an_unknown_txn_after_a_whole_tree_is_the_leaders_fault() -> None:
    interpreter = LeaderAdapter(Observation().replica, 7, bytes(16), expect=lambda zxid, digest: None)
    interpreter.feed(Packet(packets.LEADER_INFO, 1 << 32, formats.i32(packets.PROTOCOL_VERSION)).encode())
    interpreter.feed(Packet(packets.SNAP, 1 << 32 | 1).encode() + formats.stream(formats.snapshot()))
    unknown = Packet(packets.INFORM, 1 << 32 | 2, formats.body(1 << 32 | 2, 99, b"")).encode()
    with pytest.raises(ProtocolError, match="a txn of type 99 is not known"):
        interpreter.feed(unknown)
