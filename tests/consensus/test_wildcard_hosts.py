"""Server lines with a wildcard host, and how a routable address is found for them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.consensus import local_config, wildcard_hosts
from zkstore.consensus.membership import Membership, parse

WILDCARDS = ("0.0.0.0", "[::]", "[0:0::0]")
LOOPBACKS = ("127.0.0.1", "127.0.1.1", "localhost", "LocalHost.", "[::1]", "[::1%lo]", "ip6-localhost")

nowhere = st.sampled_from(WILDCARDS + LOOPBACKS)
somewhere = st.one_of(
    st.ip_addresses(v=4).filter(lambda ip: not ip.is_loopback and int(ip)).map(str),
    st.ip_addresses(v=6).filter(lambda ip: not ip.is_loopback and int(ip)).map("[{}]".format),
    st.from_regex(r"[a-z]{1,5}(-[0-9])?(\.[a-z]{2,5}){0,3}", fullmatch=True),
)
ports = st.integers(1, 30_000)


def members(hosts: dict[int, str], version: int = 0) -> Membership:
    """Servers by number, each with a port of its own."""
    lines = "".join(f"server.{n}={host}:{2888 + n}:{3888 + n}\n" for n, host in hosts.items())
    return parse(f"{lines}version={version:x}")


@given(st.dictionaries(st.integers(1, 9), nowhere, min_size=2))
def test_servers_that_all_have_wildcard_hosts_are_on_one_machine(hosts: dict[int, str]) -> None:
    corrected = wildcard_hosts.on_one_machine(members(hosts))
    for n, host in hosts.items():
        expected = "127.0.0.1" if host in WILDCARDS else members({n: host}).by_id[n].addresses[0].host
        assert corrected.by_id[n].addresses[0].host == expected
        assert not wildcard_hosts.lacks_routable_address(corrected, n)


@given(st.dictionaries(st.integers(1, 9), st.one_of(nowhere, somewhere), min_size=1), st.integers(10, 12), somewhere)
def test_a_wildcard_host_among_routable_ones_lacks_an_address(hosts: dict[int, str], other: int, place: str) -> None:
    configured = members({**hosts, other: place})
    assert wildcard_hosts.on_one_machine(configured) == configured
    assert {n for n in configured.by_id if wildcard_hosts.lacks_routable_address(configured, n)} == {
        n for n, host in hosts.items() if host in WILDCARDS + LOOPBACKS
    }


@given(nowhere, st.dictionaries(st.integers(2, 9), somewhere, min_size=1), st.lists(somewhere, min_size=1, max_size=3))
def test_a_missing_address_is_taken_from_other_servers(own: str, others: dict[int, str], seen_at: list[str]) -> None:
    configured = members({1: own, **others})
    reported = "|".join(f"{host}:1{n}:2{n}" for n, host in enumerate(seen_at))
    corrected = wildcard_hosts.with_addresses(configured, 1, wildcard_hosts.parse_addresses(reported))
    assert corrected == parse("\n".join([f"server.1={reported}", *list(configured.lines())[1:]]))


@pytest.mark.parametrize(
    "reported", ["", "zk1", "zk1:2888", "0.0.0.0:2888:3888", "localhost:2888:3888", "zk1:0:3888", "x" * 300 + ":1:2 :3"]
)
def test_invalid_addresses_from_other_servers_are_ignored(reported: str) -> None:
    assert wildcard_hosts.parse_addresses(reported) == ()


def test_a_missing_address_is_taken_from_the_agreed_membership() -> None:
    agreed = members({1: "zk1", 2: "zk2", 3: "zk3"}, version=1)
    configured = members({1: "0.0.0.0", 2: "zk2", 3: "zk3"})
    assert local_config.with_own_address(configured, 1, agreed).has_same_members(agreed)

    copied = members({1: "0.0.0.0", 2: "staging2", 3: "staging3"})
    assert local_config.with_own_address(copied, 1, agreed) == copied, "the data comes from elsewhere"
    assert local_config.with_own_address(agreed, 1, members({1: "old", 2: "zk2", 3: "zk3"})) == agreed


@given(st.dictionaries(st.integers(1, 5), st.one_of(nowhere, somewhere), min_size=1))
def test_a_wildcard_address_is_never_dialled(hosts: dict[int, str]) -> None:
    dialled = local_config.addresses(None, members(hosts, version=1), None)
    assert dialled.keys() == hosts.keys()
    assert all(bool(dialled[n]) == (host not in WILDCARDS) for n, host in hosts.items())


def test_a_sole_server_keeps_its_wildcard_and_lacks_an_address() -> None:
    named = members({1: "0.0.0.0"})
    assert wildcard_hosts.on_one_machine(named) == named and wildcard_hosts.lacks_routable_address(named, 1)
