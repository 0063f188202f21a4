"""A standalone server is a member like any other."""

import pytest

from tests.replica.client import Client, Ops
from tools.harness.turns import NO_PEERS, ManualPort, SteppingClock
from zkstore.consensus.effects import Adopt, Append, Effect, Lead, LogLine, Look, Promise, SetEnsembleId
from zkstore.model import apply
from zkstore.model import zxid as zxids
from zkstore.model.tree import Tree
from zkstore.model.txns import RECONFIG, ReconfigTxn
from zkstore.protocol.messages import SYNCED, Synced
from zkstore.replica.leading.reconfig import members_in
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.standalone import StandaloneHistory, standalone_member


class Standalone:
    """A standalone server whose disk completes every operation at once."""

    ops = Ops

    def __init__(self, tree: Tree | None = None) -> None:
        self.replica = Replica(
            tree or Tree.new(),
            ReplicaSettings(),
            now_ms=0,
            time_ms=0,
            last_crc=0,
            clock=SteppingClock(),
            make_password=lambda: bytes(16),
        )
        self.serve = ManualPort(self.replica).run
        self.member = standalone_member(self.replica)
        self.member.start()

    def take(self) -> list[Effect]:
        effects, self.member.effects = self.member.effects, []
        return effects

    def run_disk(self) -> None:
        self.member.flush()
        while effects := self.take():
            for effect in effects:
                if isinstance(effect, Append | Promise | Adopt | SetEnsembleId):
                    self.member.on_disk_done(effect)
            self.member.flush()

    def client(self) -> Client:
        self.run_disk()
        return Client(self, "127.0.0.1", 1).connect()  # type: ignore[arg-type]


def test_a_standalone_server_is_a_member_without_a_network() -> None:
    standalone = Standalone()
    assert [type(effect) for effect in standalone.take()] == [Look, LogLine, Lead]
    client = standalone.client()
    assert client.create(b"/a", b"x").zxid == 2
    assert client.sync().code == 0
    assert client.get_data(b"/a").data == b"x"
    assert standalone.member.peer.state.epoch == 0
    assert not standalone.member.propose_next()
    standalone.member.tick()
    assert standalone.take() == []


def test_a_standalone_server_whose_disk_is_full_tells_its_clients_and_goes_on() -> None:
    standalone = Standalone()
    client = standalone.client()
    client.send.create(b"/a")
    standalone.member.flush()
    client.send.create(b"/b")
    standalone.member.propose_next()
    client.send.create(b"/c")
    first, second = standalone.take()
    assert isinstance(first, Append)
    assert isinstance(second, Append)
    standalone.member.on_disk_failed(first, True, "no space")
    assert [reply.code for reply in client.replies()] == [-1, -1, -1]
    assert client.create(b"/d").zxid == 2
    assert not client.is_ended


def test_nobody_learns_from_a_standalone_server() -> None:
    standalone = Standalone()
    standalone.client()
    unread = StandaloneHistory(standalone.replica)
    assert unread.start == unread.end == (1, standalone.replica.applied_crc)
    assert unread.end_at_or_before(0) is None
    assert unread.end_at_or_before(5) == unread.end
    assert unread.read(0, 100) == []
    with pytest.raises(AssertionError, match="no other server"):
        NO_PEERS.relay(1, Synced(SYNCED, 1, 1))
    assert NO_PEERS.confirm_leadership() == 0
    assert not NO_PEERS.has_synced_quorum(standalone.member.members)
    assert NO_PEERS.synced_learners() == set()


def test_a_standalone_server_whose_data_knows_epochs_begins_a_new_one() -> None:
    tree = Tree.new()
    tree.zxid = zxids.make(5, 9)
    standalone = Standalone(tree)
    client = standalone.client()
    assert client.create(b"/a").zxid == zxids.make(6, 2)
    assert client.sync().code == 0
    assert standalone.member.peer.state.promised_epoch == standalone.member.peer.state.adopted_epoch == 6
    assert standalone.member.peer.state.ensemble_id is None, "there are no others to be told apart"
    assert members_in(standalone.replica.tree) is None


def test_a_standalone_server_whose_data_knows_epochs_serves_through_a_full_disk_from_its_start() -> None:
    tree = Tree.new()
    tree.zxid = zxids.make(5, 9)
    standalone = Standalone(tree)
    assert [type(effect) for effect in standalone.take()] == [Look, LogLine, Lead], "reads need no space"
    client = Client(standalone, "127.0.0.1", 1)  # type: ignore[arg-type]
    client.send_connect()
    standalone.member.flush()
    adopt, append = standalone.take()
    assert adopt == Adopt(6, settles=True) and isinstance(append, Append)
    standalone.member.on_disk_failed(adopt, True, "no space")
    assert client.is_ended and standalone.replica.role.is_serving
    client = standalone.client()
    client.send.create(b"/a")
    standalone.member.flush()
    (append,) = (effect for effect in standalone.take() if isinstance(effect, Append))
    standalone.member.on_disk_failed(append, True, "no space")
    assert client.replies()[0].code == -1
    assert client.get_data(b"/").code == 0
    assert client.create(b"/b").zxid == zxids.make(6, 2)


def test_a_standalone_server_counts_only_itself_though_its_data_names_an_ensemble() -> None:
    tree = Tree.new()
    lines = "\n".join(f"server.{n}=10.0.0.{n}:2888:3888:participant" for n in (4, 5, 6)) + "\nversion=100000000"
    apply.apply_segment(tree, zxids.make(1, 1), [ReconfigTxn(RECONFIG, 0, 0, 1_000, lines.encode())])
    assert members_in(tree) is not None
    standalone = Standalone(tree)
    client = standalone.client()
    assert client.create(b"/a").zxid == zxids.make(2, 2)
    assert client.sync().code == 0
