"""The reconfig request: clients change the ensemble's membership."""

import pytest

from tests.consensus import harness
from tests.replica.ensemble import Ensemble, Host
from tests.replica.reconfiguring import line, reconfig, request
from tests.replica.world import World
from zkstore.errors import ConfigError
from zkstore.model.paths import CONFIG
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, RECONFIG
from zkstore.protocol import segment
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import Ack
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.responses import DataResponse
from zkstore.replica.leading.reconfig import members_in

DISABLED = -123
UNIMPLEMENTED = -6
IN_PROGRESS = -14
NO_QUORUM = -13
BAD_VERSION = -103
NO_AUTH = -102
BAD_ARGUMENTS = -8
MARSHALLING = -5


def join(ensemble: Ensemble, server_id: int) -> Host:
    """Start a server whose configuration lists the members, and itself as an observer."""
    config = harness.members(1, 2, 3, observers=[server_id])
    node = Host(ensemble, server_id, config, reconfig_enabled=True, skip_acl=True)
    ensemble.join(node)
    ensemble.pass_time(1_000)
    return node


@pytest.fixture
def ensemble() -> Ensemble:
    made = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    made.settle()
    return made


def test_the_first_leader_of_all_writes_down_the_members(ensemble: Ensemble) -> None:
    for node in ensemble.nodes.values():
        found = members_in(node.tree)
        assert found is not None
        assert found.voters == {1, 2, 3}
        assert found.version == 1 << 32
        assert node.tree.stat(CONFIG).mzxid == (1 << 32) + 1
        assert node.member.members == node.peer.state.config == found
    ensemble.crash(ensemble.leader().server_id)
    ensemble.pass_time(1_000)
    assert ensemble.leader().tree.stat(CONFIG).mzxid == (1 << 32) + 1


@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_server_joins_and_leaves(ensemble: Ensemble, where: str) -> None:
    joiner = join(ensemble, 4)
    client = (ensemble.leader() if where == "leader" else ensemble.followers()[0]).client()
    client.get_data(CONFIG, watch=True)
    reply = reconfig(client, line(4))
    assert reply.code == 0
    body = DataResponse.decode(Reader(reply.body))
    assert body.data is not None
    assert body.data.decode().split("\n") == [line(n).replace(";", ";0.0.0.0:") for n in (1, 2, 3, 4)] + [
        f"version={reply.zxid:x}"
    ]
    assert (body.stat.mzxid, body.stat.version) == (reply.zxid, -1)
    assert client.events() == [(3, CONFIG)]
    assert client.get_data(CONFIG).body == reply.body
    assert joiner.peer.state.config.voters == {1, 2, 3, 4}
    assert reconfig(client, None, "4", version=reply.zxid).code == 0
    assert ensemble.leader().peer.state.config.voters == {1, 2, 3}
    ensemble.settle()
    assert ensemble.leader().client().create(b"/a").code == 0


def test_one_voter_may_be_left_if_standalone_mode_is_disabled() -> None:
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True, standalone_enabled=False)
    ensemble.settle()
    leader = ensemble.leader()
    others = ",".join(str(node.server_id) for node in ensemble.followers())
    assert reconfig(leader.client(), None, others).code == 0
    assert leader.peer.state.config.voters == {leader.server_id}


def test_an_ensemble_of_one_grows() -> None:
    ensemble = Ensemble(1, reconfig_enabled=True, skip_acl=True, standalone_enabled=False)
    client = ensemble.leader().client()
    assert reconfig(client, line(2)).code == NO_QUORUM
    assert reconfig(client, line(2, "observer")).code == 0
    ensemble.join(Host(ensemble, 2, harness.members(1, observers=[2])))
    ensemble.pass_time(1_000)
    for server_id in (2, 3):
        if server_id == 3:
            ensemble.join(Host(ensemble, 3, harness.members(1, 2, observers=[3])))
            ensemble.pass_time(1_000)
            assert reconfig(client, line(server_id)).code == 0
        else:
            assert reconfig(client, line(server_id)).code == NO_QUORUM, "an observer acknowledges nothing yet"
            assert reconfig(client, None, "2").code == 0
            assert reconfig(client, line(server_id)).code == 0
    assert ensemble.leader().peer.state.config.voters == {1, 2, 3}
    ensemble.crash(1)
    ensemble.pass_time(3_000)
    assert ensemble.leader().client().create(b"/a").code == 0


def test_an_observer_that_a_quorum_would_need_is_made_a_voter_in_two_steps() -> None:
    ensemble = Ensemble(1, 2, 3, observers=[4], reconfig_enabled=True, skip_acl=True)
    ensemble.settle()
    absent = ensemble.followers()[0].server_id
    ensemble.crash(absent)
    client = ensemble.leader().client()
    voters = ",".join(line(n) for n in (1, 2, 3, 4))
    assert reconfig(client, line(4)).code == NO_QUORUM
    assert reconfig(client, None, None, voters).code == NO_QUORUM
    assert reconfig(client, None, "4").code == 0
    assert reconfig(client, None, None, voters).code == 0
    ensemble.start(absent)
    ensemble.pass_time(1_000)
    assert reconfig(client, line(4, "observer")).code == 0
    assert reconfig(client, line(4)).code == 0, "the others are a quorum with it"


def test_all_members_are_replaced_at_once(ensemble: Ensemble) -> None:
    join(ensemble, 4)
    client = ensemble.leader().client()
    reply = reconfig(client, None, None, ",".join([line(1), line(2), line(4), line(3, "observer")]))
    assert reply.code == 0
    ensemble.pass_time(3_000)
    leader = ensemble.leader()
    assert leader.peer.state.config.voters == {1, 2, 4}
    assert leader.peer.state.config.observers == {3}
    assert leader.client().create(b"/a").code == 0
    ensemble.settle()
    ensemble.check()


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        ((line(4), None, None, 5), BAD_VERSION),
        (("server.4=nonsense", None, None), BAD_ARGUMENTS),
        (("server.x=h4:1:2;3", None, None), MARSHALLING),
        ((None, "one", None), MARSHALLING),
        ((None, "4" * 5_000, None), MARSHALLING),
        ((None, "1,2", None), BAD_ARGUMENTS),
        ((None, None, line(1)), BAD_ARGUMENTS),
        ((None, None, f"{line(7)},{line(8)}"), NO_QUORUM),
        ((f"{line(4)},{line(5)},{line(6)},{line(7)}", None, None), NO_QUORUM),
    ],
)
@pytest.mark.parametrize("where", ["leader", "follower"])
def test_a_change_that_makes_no_sense_is_refused(
    ensemble: Ensemble, where: str, arguments: tuple[str | None, ...], code: int
) -> None:
    client = (ensemble.leader() if where == "leader" else ensemble.followers()[0]).client()
    before = client.get_data(CONFIG).body
    assert reconfig(client, *arguments).code == code
    assert client.get_data(CONFIG).body == before
    assert client.create(b"/a").code == 0
    ensemble.check()


def test_a_request_that_cannot_be_read_is_refused(ensemble: Ensemble) -> None:
    client = ensemble.leader().client()
    client.request(Opcode.RECONFIG, b"\0")
    ensemble.settle()
    assert [reply.code for reply in client.replies()] == [MARSHALLING]


def test_a_server_that_missed_the_replacement_of_the_others_forms_a_quorum_with_a_new_one(ensemble: Ensemble) -> None:
    absent = ensemble.followers()[-1].server_id
    ensemble.crash(absent)
    for server_id in (4, 5):
        join(ensemble, server_id)
    replaced = sorted({1, 2, 3} - {absent})
    client = ensemble.leader().client()
    assert reconfig(client, f"{line(4)},{line(5)}", ",".join(map(str, replaced))).code == 0
    for server_id in (*replaced, 5):
        ensemble.crash(server_id)
    ensemble.start(absent)
    ensemble.pass_time(5_000)
    assert ensemble.leader().server_id == 4
    assert ensemble[absent].peer.state.config.voters == {absent, 4, 5}
    assert ensemble.leader().client().create(b"/a").code == 0
    ensemble.check()


def test_a_change_stands_alone_in_its_segment(ensemble: Ensemble) -> None:
    leader = ensemble.leader()
    client = leader.client()
    client.send.create(b"/1")
    client.send.create(b"/2")
    client.request(Opcode.RECONFIG, request(None, "9"))
    client.send.create(b"/3")
    client.send.create(b"/4")
    ensemble.settle()
    assert [reply.code for reply in client.replies()] == [0] * 5
    kinds = [[txn[0] for txn in segment.txns(one)] for one in leader.disk.segments[-3:]]
    assert kinds == [[CREATE, CREATE], [RECONFIG], [CREATE, CREATE]]
    ensemble.check()


def test_while_a_change_is_in_flight_the_next_one_is_refused(ensemble: Ensemble) -> None:
    client = ensemble.leader().client()
    client.request(Opcode.RECONFIG, request(None, "9"))
    client.request(Opcode.RECONFIG, request(None, "9"))
    client.send.get_data(CONFIG)
    ensemble.settle()
    first, second, read = client.replies()
    assert [first.code, second.code, read.code] == [0, IN_PROGRESS, 0]
    assert read.body == first.body
    assert reconfig(client, None, "9").code == 0


def test_a_reconfig_needs_write_permission_on_the_config_znode() -> None:
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True)
    ensemble.settle()
    assert reconfig(ensemble.leader().client(), None, "9").code == NO_AUTH


def test_a_server_may_have_any_number_up_to_63_bits(ensemble: Ensemble) -> None:
    largest = f"server.{2**63 - 1}=0.0.0.0:1234:2345:observer;3456"
    guarded = Ensemble(1, 2, 3, reconfig_enabled=True)
    guarded.settle()
    assert reconfig(guarded.leader().client(), largest, None).code == NO_AUTH
    assert reconfig(ensemble.leader().client(), f"server.{2**63}=a:1:2;3", None).code == MARSHALLING
    assert reconfig(ensemble.leader().client(), largest, None).code == 0
    assert reconfig(guarded.leader().client(), "some thing", None).code == BAD_ARGUMENTS


def test_reconfig_must_be_enabled_and_is_refused_when_standalone(ensemble: Ensemble) -> None:
    assert reconfig(World(reconfig_enabled=True).client(), None, "9").code == UNIMPLEMENTED
    assert reconfig(World().client(), None, "9").code == DISABLED
    off = Ensemble(1, 2, 3)
    off.settle()
    assert reconfig(off.leader().client(), None, "9").code == DISABLED


def test_nobody_sets_the_members_as_data(ensemble: Ensemble) -> None:
    client = ensemble.leader().client()
    assert client.set_acl(CONFIG, ((31, "world", "anyone"),)).code == 0
    assert client.set_data(CONFIG, b"x").code == NO_AUTH
    assert client.multi(client.world.ops.set_data(CONFIG, b"x")).codes == [NO_AUTH]
    alone = World(skip_acl=True).client()
    assert alone.set_data(CONFIG, b"x").code == 0


def test_a_change_that_only_a_lost_leader_had_is_forgotten(ensemble: Ensemble) -> None:
    old = ensemble.leader()
    client = old.client()
    ensemble.isolate(old.server_id)
    client.request(Opcode.RECONFIG, request(None, "1"))
    ensemble.turn()
    assert old.peer.state.pending_config is not None
    ensemble.pass_time(12_000)
    ensemble.heal()
    ensemble.pass_time(5_000)
    assert old.peer.state.pending_config is None
    assert old.peer.state.config.voters == {1, 2, 3}
    assert reconfig(ensemble.leader().client(), None, "9").code == 0
    ensemble.check()


def test_a_change_in_the_logs_tail_counts_when_a_server_starts_again(ensemble: Ensemble) -> None:
    leader, (follower, other) = ensemble.leader(), ensemble.followers()
    client = leader.client()
    ensemble.crash(other.server_id)
    ensemble.held += [Ack]
    client.request(Opcode.RECONFIG, request(None, str(other.server_id)))
    ensemble.turn()
    assert follower.peer.state.pending_config is not None
    ensemble.crash(leader.server_id)
    ensemble.crash(follower.server_id)
    ensemble.held.clear()
    follower.boot()
    assert follower.peer.state.pending_config is not None
    assert follower.peer.state.pending_config.voters == {leader.server_id, follower.server_id}
    ensemble.start(leader.server_id)
    ensemble.pass_time(2_000)
    assert ensemble.leader().peer.state.config.voters == {leader.server_id, follower.server_id}
    ensemble.check()


def test_what_is_no_configuration_is_named_as_such() -> None:
    tree = Tree.new()
    assert members_in(tree) is None
    world = World(skip_acl=True)
    world.client().set_data(CONFIG, b"nonsense")
    with pytest.raises(ConfigError, match="/zookeeper/config line 1"):
        members_in(world.tree)


def test_a_leader_that_a_change_in_its_log_removes_hands_over_before_it_serves(ensemble: Ensemble) -> None:
    ensemble.crash(3)
    ensemble.pass_time(2_000)
    ensemble.start(3)
    ensemble.pass_time(2_000)
    assert ensemble.leader().server_id == 2
    client = ensemble[2].client()
    ensemble.held += [Ack]
    client.request(Opcode.RECONFIG, request(None, "3"))
    ensemble.turn()
    ensemble.crash(2)
    ensemble.deliver()
    ensemble.held.clear()
    ensemble.start(2)
    new_client = ensemble[3].raw_client()
    new_client.send_connect(session_id=77, password=b"p" * 16)  # a session that has ended
    ensemble.pass_time(3_000)
    assert any("this server was elected leader" in note for note in ensemble[3].notes)
    assert new_client.connect_response().session_id == 0
    assert ensemble.leader().peer.state.config.voters == {1, 2}
    assert ensemble.leader().client().create(b"/a").code == 0
    ensemble.check()
