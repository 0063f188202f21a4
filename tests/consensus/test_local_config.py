"""Choosing between a server's locally configured addresses and those of the agreed membership."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.consensus import local_config
from zkstore.consensus.membership import Membership, parse


def members(places: dict[int, str], version: int = 0) -> Membership:
    """Servers by number, each on a host."""
    return parse("\n".join(f"server.{n}={host}:2888:3888" for n, host in places.items()) + f"\nversion={version:x}")


HERE = members({1: "a", 2: "b", 3: "c"}, version=7)

places = st.dictionaries(st.integers(1, 5), st.sampled_from("abcdefgh"), min_size=1).filter(
    lambda found: len(set(found.values())) == len(found)
)


@given(places, places)
def test_a_copy_of_the_data_never_dials_the_original_ensemble(named: dict[int, str], agreed: dict[int, str]) -> None:
    has_moved = {n: f"new-{host}" for n, host in named.items()}
    found = local_config.addresses(members(has_moved), members(agreed, version=1), members(agreed, version=2))
    if named.keys() & agreed.keys():
        assert found == {n: [(host, 2888)] for n, host in has_moved.items()}


@given(places, places)
def test_the_locally_configured_address_is_tried_first(named: dict[int, str], agreed: dict[int, str]) -> None:
    found = local_config.addresses(members(named), members(agreed, version=1), None)
    assert all(found[n][0] == (host, 2888) for n, host in named.items())
    assert local_config.addresses(None, members(agreed, version=1), None) == {
        n: [(host, 2888)] for n, host in agreed.items()
    }


def test_both_addresses_are_tried_while_only_some_servers_have_moved() -> None:
    named = members({1: "a", 2: "b", 3: "new", 4: "d"})
    assert local_config.addresses(named, HERE, None) == {
        1: [("a", 2888)],
        2: [("b", 2888)],
        3: [("new", 2888), ("c", 2888)],
        4: [("d", 2888)],
    }


def test_addresses_of_a_pending_change_are_included() -> None:
    found = local_config.addresses(None, HERE, members({1: "a", 2: "new", 5: "e"}, version=8))
    assert found[2] == [("new", 2888), ("b", 2888)]
    assert found[3] == [("c", 2888)]
    assert found[5] == [("e", 2888)]


def test_a_server_listens_on_its_configured_or_its_agreed_address() -> None:
    named = members({1: "new", 4: "d"})
    assert local_config.line_of(1, named, HERE) == named.by_id[1]
    assert local_config.line_of(2, named, HERE) == HERE.by_id[2]
    assert local_config.line_of(1, None, HERE) == HERE.by_id[1]
    assert local_config.line_of(4, None, HERE) is None


@pytest.mark.parametrize(
    ("named", "before", "now", "clients_decide", "settled"),
    [
        (HERE, HERE, replace(HERE, version=9), False, True),
        (replace(HERE, version=0), replace(HERE, version=0), replace(HERE, version=0), True, False),
        (members({1: "a", 2: "b"}), HERE, members({1: "a", 2: "b", 4: "d"}, 9), False, False),
        (members({1: "a", 2: "b"}), HERE, members({1: "a", 2: "b", 4: "d"}, 9), True, True),
        (members({1: "a", 2: "b"}), HERE, HERE, True, False),
        (members({1: "x", 2: "y", 3: "z"}), HERE, members({1: "a", 2: "b"}, 9), True, False),
    ],
    ids=[
        "agreed on",
        "nothing agreed yet",
        "another change",
        "a client's",
        "no change",
        "a client's, at the old place",
    ],
)
def test_the_local_configuration_applies_until_it_is_superseded(
    named: Membership, before: Membership, now: Membership, clients_decide: bool, settled: bool
) -> None:
    assert local_config.is_superseded(named, before, now, clients_decide=clients_decide) is settled


@pytest.mark.parametrize(("newest_version", "settled"), [(7, True), (8, False)])
def test_a_match_with_a_membership_that_is_only_replayed_does_not_count(newest_version: int, settled: bool) -> None:
    assert local_config.is_superseded(HERE, HERE, HERE, clients_decide=False, newest_version=newest_version) is settled


@pytest.mark.parametrize(
    ("agreeing", "removed", "is_agreed"), [({1, 4}, {2}, True), ({1, 4}, set(), False), ({1}, {2, 3}, False)]
)
def test_removed_servers_agree_only_with_a_quorum_of_the_new_members(agreeing, removed, is_agreed: bool) -> None:
    assert local_config.is_agreed(members({1: "a", 4: "d", 5: "e"}), HERE, agreeing, removed) is is_agreed


@pytest.mark.parametrize(("host", "version", "is_moving"), [("y", 7, True), ("b", 7, False), ("y", 0, False)])
def test_a_server_is_moving_if_all_addresses_differ_from_committed_ones(
    host: str, version: int, is_moving: bool
) -> None:
    assert local_config.is_moving(members({1: "x", 2: host}), replace(HERE, version=version)) is is_moving


def test_a_server_that_is_no_member_yet_keeps_its_wildcard() -> None:
    named = members({1: "a", 4: "0.0.0.0"})
    assert local_config.with_own_address(named, 4, HERE) == named
