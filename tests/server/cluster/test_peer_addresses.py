"""How a membership change affects the addresses that a server dials and listens on."""

import logging
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from zkstore.consensus.membership import Membership, PeerAddress, ServerLine, parse
from zkstore.consensus.peer import Peer
from zkstore.consensus.state import PeerState
from zkstore.errors import ConfigError
from zkstore.net.listeners import Listener
from zkstore.net.peers.links import PeerLinks
from zkstore.net.resolver import RESOLVER
from zkstore.protocol.versions import FIRST
from zkstore.server.cluster.peer_addresses import PeerAddresses
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.host import boot

OLD = parse("server.1=h1:2888:3888;2181\nserver.2=h2:2888:3888;2181")


@pytest.fixture(autouse=True)
def _silent_name_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    RESOLVER.restore({"h1": ["10.0.0.1"]})
    monkeypatch.setattr(RESOLVER, "look_up", lambda hosts: None)


class FakeLinks:
    """Records the calls to the peer links."""

    def __init__(self) -> None:
        self.admission = SimpleNamespace(ensemble_id=b"", addresses=(), lines={}, learn_line=None, foreign_ids={})
        self.foreign_ids = self.admission.foreign_ids
        self.missing = frozenset()
        self.elders = self.heard = frozenset({3})
        self.members: dict[int, Any] = {}
        self.listeners: list[Listener] = []
        self.clients: list[str] = []  # the client addresses that were requested
        self.agreed: list[Membership] = []

    def set_members(self, members: dict[int, Any]) -> None:
        self.members = members

    def listen_on(self, listeners: list[Listener]) -> None:
        self.listeners = listeners

    def move_clients(self, before: ServerLine, now: ServerLine) -> None:
        self.clients += [str(before.client), str(now.client)]


class FakePeer:
    """A fake consensus peer that reports the membership."""

    own_line = PeerState.own_line
    addresses = PeerState.addresses
    server_id = 1
    ensemble_id: bytes | None = None
    adopted_epoch = 0
    has_lost_data = False
    required_version = FIRST
    local_members: Membership | None = None
    is_catching_up = False

    def __init__(self, config: Membership, pending: Membership | None, **facts: Any) -> None:
        self.config, self.pending_config, self.state = config, pending, self
        vars(self).update(facts)

    def set_peers(self, *, possible, established, heard):
        self.established_peers, self.heard_peers = established, heard

    def set_foreign_peers(self, server_ids):
        self.foreign_peers = server_ids


def make(
    config: Membership = OLD, pending: Membership | None = None, named: Membership = OLD, **facts: Any
) -> tuple[PeerAddresses, Any, FakeLinks]:
    peer = FakePeer(config, pending, **facts)
    links = FakeLinks()
    told = EnsembleConfig(1, named)
    peer_addresses = PeerAddresses(
        cast(Peer, peer), cast(PeerLinks, links), told, links.move_clients, links.agreed.append
    )
    peer_addresses.refresh()
    return peer_addresses, peer, links


def test_current_and_proposed_members_are_dialled() -> None:
    pending = parse("server.1=h1:2888:3888;2181\nserver.3=h3:2888:3888;2181")
    _, _, links = make(pending=pending)
    assert links.members == {1: [("h1", 2888)], 2: [("h2", 2888)], 3: [("h3", 2888)]}
    assert links.admission.addresses == (("h1", 2888),)


def test_a_port_moves_to_a_new_name_only_once_that_is_looked_up() -> None:
    peer_addresses, peer, links = make()
    peer.state.config = parse("server.1=h1:2888:3888;new:2181\nserver.2=h2:2888:3888;2181")
    peer_addresses.refresh()
    assert links.clients == []
    RESOLVER.hosts.resolved("new", ["10.0.0.9"])
    peer_addresses.refresh()
    assert links.clients == ["0.0.0.0:2181", "new:2181"]


def test_a_server_learns_from_others_where_they_find_it() -> None:
    found: list[tuple[PeerAddress, ...]] = []
    named = parse("server.1=0.0.0.0:2888:3888;2181\nserver.2=h2:2888:3888;2181")
    _, _, links = make(named, named=named, set_own_addresses=found.append)
    for line in ("h1:12888:13888", "0.0.0.0:2888:3888", "none"):
        links.admission.learn_line(line)
    assert found == [(PeerAddress("h1", 12888, 13888),)]


def test_the_own_line_stays_in_the_files_as_written_if_only_others_can_say_more() -> None:
    named = parse("server.1=0.0.0.0:2888:3888;2181\nserver.2=h2:2888:3888;2181")
    agreed = parse("server.1=h1:12888:13888;2181\nserver.2=h2:2888:3888;2181\nversion=1")
    _, _, links = make(agreed, named=named)
    assert [each.has_same_members(named) for each in links.agreed] == [True]


def test_without_a_better_committed_address_the_local_lines_locate_the_others() -> None:
    agreed = parse("server.1=h1:2888:3888;2181\nserver.2=localhost:2888:3888;2181\nserver.3=0.0.0.0:2888:3888")
    _, _, links = make(agreed)
    assert links.members == {1: [("h1", 2888)], 2: [("h2", 2888)], 3: []}


@pytest.mark.parametrize(
    ("facts", "said"), [({}, b""), ({"adopted_epoch": 1}, b"e" * 16), ({"has_lost_data": True}, b"e" * 16)]
)
def test_an_id_that_no_epoch_was_adopted_with_keeps_nobody_out(facts: dict[str, Any], said: bytes) -> None:
    _, _, links = make(ensemble_id=b"e" * 16, **facts)
    assert links.admission.ensemble_id == said


def test_old_memberships_move_no_port_while_the_server_syncs_with_a_leader(
    caplog: pytest.LogCaptureFixture,
) -> None:
    peer_addresses, peer, links = make()
    before = links.members
    peer.state.is_catching_up, peer.state.config = True, parse("server.2=old:2888:3888;2181\nversion=100000000")
    peer_addresses.refresh()
    assert (links.members, links.agreed, caplog.messages) == (before, [], [])
    peer.state.is_catching_up, peer.state.config = False, replace(OLD, version=0x200000000)
    peer_addresses.refresh()
    assert (links.members, links.agreed, caplog.messages) == (before, [peer.state.config], [])


@pytest.mark.parametrize(("version", "since"), [(1 << 32, "any more"), (0, "yet")])
def test_a_server_that_is_no_member_says_what_becomes_of_it(
    version: int, since: str, caplog: pytest.LogCaptureFixture
) -> None:
    peer_addresses, peer, _ = make(replace(OLD, version=version))
    peer.state.config = parse("server.2=h2:2888:3888;2181")
    peer_addresses.refresh()
    peer_addresses.refresh()
    assert [record.levelno for record in caplog.records] == [logging.WARNING]
    assert f"not a member of the ensemble {since}" in caplog.text


def test_consensus_learns_which_servers_already_belong_to_an_ensemble() -> None:
    _, peer, _ = make()
    assert peer.state.established_peers == peer.state.heard_peers == {3}


def test_a_peer_port_that_moves_is_listened_at(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    listeners: list[Listener] = []
    monkeypatch.setattr(boot, "open_peer_port", lambda config, me, old: listeners)
    peer_addresses, peer, links = make()
    peer.state.config = parse("server.1=h1:2999:3888;2181\nserver.2=h2:2888:3888;2181")
    peer_addresses.refresh()
    assert links.listeners is listeners and links.admission.addresses == (("h1", 2999),)
    assert "this server now listens for other servers at h1:2999" in caplog.text
    assert links.clients == []


def test_a_port_that_cannot_be_moved_needs_a_restart(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(config: EnsembleConfig, me: object, old: object) -> list[Listener]:
        raise ConfigError("cannot listen there")

    monkeypatch.setattr(boot, "open_peer_port", refuse)
    peer_addresses, peer, links = make()
    peer.state.config = parse("server.1=h1:2999:3888;2182\nserver.2=h2:2888:3888;2181")
    peer_addresses.refresh()
    assert links.listeners == []
    assert "restart the server to listen there. cannot listen there" in caplog.text
    assert links.clients == ["0.0.0.0:2181", "0.0.0.0:2182"]


def test_local_lines_that_apply_are_used_until_they_are_committed() -> None:
    agreed = replace(OLD, version=1 << 32)
    lines = parse("server.1=h1:2888:3888;2181\nserver.2=new:2888:3888;2181")
    peer_addresses, peer, links = make(agreed, local_members=lines)
    assert links.members[2] == [("new", 2888), ("h2", 2888)]
    assert links.agreed == []
    peer.state.config, peer.state.local_members = replace(lines, version=2 << 32), None
    peer_addresses.refresh()
    peer_addresses.refresh()
    assert links.members[2] == [("new", 2888)]
    assert links.agreed == [peer.state.config]


def test_a_server_that_comes_back_elsewhere_moves(caplog: pytest.LogCaptureFixture) -> None:
    peer_addresses, peer, links = make()
    for lines in ("", "server.1=h1:2888:3888;2182\n"):
        peer.state.config = parse(f"{lines}server.2=h2:2888:3888;2181")
        peer_addresses.refresh()
    assert links.clients == ["0.0.0.0:2181", "0.0.0.0:2182"]
