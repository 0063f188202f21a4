"""When a server corrects its own address, and when its `server.N` lines replace the stored members."""

from dataclasses import replace

import pytest

from tests.consensus.harness import members
from tests.consensus.peer.alone import LAST_ZXID, STORED, pass_ms, restarted
from zkstore.consensus.membership import Membership, PeerAddress
from zkstore.consensus.wildcard_hosts import with_addresses

UNSTORED = replace(STORED, version=0)
GROWN = members(1, 2, 3, 4)


def at(host: str, config: Membership) -> Membership:
    return with_addresses(config, 1, (PeerAddress(host, 2888, 3888),))


@pytest.mark.parametrize(
    ("stored", "lines", "proposed"),
    [
        pytest.param(at("0.0.0.0", STORED), None, STORED, id="a stored wildcard"),
        pytest.param(at("other", STORED), None, None, id="a stored address"),
        pytest.param(STORED, at("0.0.0.0", UNSTORED), None, id="the lines now match"),
        pytest.param(STORED, at("0.0.0.0", GROWN), GROWN, id="the lines add a server"),
        pytest.param(at("0.0.0.0", STORED), at("0.0.0.0", GROWN), GROWN, id="both have a wildcard"),
        pytest.param(at("0.0.0.0", UNSTORED), at("0.0.0.0", UNSTORED), UNSTORED, id="nothing is stored"),
    ],
)
def test_an_address_from_the_peers_corrects_a_wildcard_and_loses_no_other_change(stored, lines, proposed) -> None:
    peer = restarted(stored, local_members=lines).peer
    peer.set_own_addresses(STORED.by_id[1].addresses)
    assert peer.state.local_members == proposed


def test_a_removed_server_has_no_address_to_correct() -> None:
    peer = restarted().peer
    peer.config_committed(members(2, 3, version=LAST_ZXID))
    peer.set_own_addresses(STORED.by_id[1].addresses)
    assert peer.state.own_line is None


@pytest.mark.parametrize(
    ("stored", "lines", "heard", "voters"),
    [
        (STORED, members(1), set(), {1}),
        (STORED, members(1), {9}, {1}),
        (STORED, members(1), {3}, {1, 2, 3}),
        (STORED, members(1, 2), set(), {1, 2, 3}),
        (STORED, None, set(), {1, 2, 3}),
        (UNSTORED, members(1), set(), {1, 2, 3}),
    ],
)
def test_lines_are_forced_only_if_they_omit_a_quorum_that_is_silent_for_the_init_limit(stored, lines, heard, voters):
    node = restarted(stored, local_members=lines)
    node.peer.set_peers(possible=set(), established=set(), heard=heard)
    pass_ms(node, node.settings.init_ms - 1)
    assert node.peer.state.voters == {1, 2, 3}
    pass_ms(node, 1)
    assert node.peer.state.voters == voters
