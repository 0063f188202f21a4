"""Configuring an observer of an Apache ZooKeeper ensemble: its voters, and the observer's id."""

from pathlib import Path

import pytest

from zkstore.errors import ConfigError
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.config.loading import load


def observed(tmp_path: Path, voters: str, **flags: str) -> EnsembleConfig:
    config, _ = load(None, {"data_dir": str(tmp_path), "observe": voters, **flags}, {})
    assert config.ensemble is not None
    assert config.ensemble.is_apaches
    return config.ensemble


@pytest.mark.parametrize(
    ("voters", "addresses"),
    [
        ("zk1:2888,zk2:2889", [("zk1", 2888), ("zk2", 2889)]),
        (" zk1 , zk2 ", [("zk1", 2888), ("zk2", 2888)]),
        ("zk1:2888;[::1]:2890", [("zk1", 2888), ("::1", 2890)]),
        ("10.0.0.1:2888", [("10.0.0.1", 2888)]),
    ],
)
def test_voters_are_named_by_their_quorum_ports(tmp_path: Path, voters: str, addresses: list[tuple[str, int]]) -> None:
    ensemble = observed(tmp_path, voters)

    named = [member for member in ensemble.membership.members if member.is_voter]
    assert [each.addresses[0][:2] for each in named] == addresses
    assert not ensemble.me.is_voter


def test_voters_keep_the_ids_that_are_given(tmp_path: Path) -> None:
    def numbers(voters: str) -> list[int]:
        return [each.server_id for each in observed(tmp_path, voters, my_id="9").others]

    assert numbers("11=zk1,12=zk2") == [11, 12]
    assert numbers("1001=zk1,8=zk2") == [8, 1001]
    assert numbers("0=zk1,1=zk2") == numbers("9=zk1,1=zk2") == numbers("5=zk1,zk2") == [1, 2]


def test_a_voter_may_have_several_addresses(tmp_path: Path) -> None:
    first, second = observed(tmp_path, "zk1:2888|zk1b:2889,zk2").others
    assert [address[:2] for address in first.addresses] == [("zk1", 2888), ("zk1b", 2889)]
    assert [address[:2] for address in second.addresses] == [("zk2", 2888)]


@pytest.mark.parametrize(("voters", "is_told"), [("0.0.0.0,zk2", True), ("zk1,zk2", False), ("0.0.0.0", False)])
def test_a_wildcard_voter_address_gets_a_warning_that_it_means_this_machine(
    tmp_path: Path, voters: str, is_told: bool
) -> None:
    _, warnings = load(None, {"data_dir": str(tmp_path), "observe": voters}, {})
    assert any("0.0.0.0 is taken to mean this machine" in warning for warning in warnings) is is_told


@pytest.mark.parametrize(
    "voters", ["zk1:2181,zk2:2181", "zk1:2888/app", "zk1:0", "", "zk1:70000", "[::1", "server.1=zk1"]
)
def test_an_invalid_voter_is_refused_with_an_example(tmp_path: Path, voters: str) -> None:
    with pytest.raises(ConfigError, match="quorum ports"):
        observed(tmp_path, voters)


def test_the_derived_id_is_stable_and_differs_between_observers(tmp_path: Path) -> None:
    here = observed(tmp_path / "one", "zk1").server_id
    assert here == observed(tmp_path / "one", "zk1,zk2").server_id
    assert here >= 100
    assert len({observed(tmp_path / str(number), "zk1").server_id for number in range(20)}) > 10


def test_a_configured_id_is_used(tmp_path: Path) -> None:
    assert observed(tmp_path, "zk1,zk2", my_id="2").server_id == 2
    (tmp_path / "myid").write_text("7\n", encoding="utf-8")
    assert observed(tmp_path, "zk1").server_id == 7


def test_an_observer_ignores_server_lines(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text("server.1=a:2888:3888\nserver.2=b:2888:3888\nzkstore.observe=zk1\n", encoding="utf-8")
    config, warnings = load(path, {"data_dir": str(tmp_path)}, {})
    assert config.ensemble is not None
    assert config.ensemble.others[0].addresses[0].host == "zk1"
    assert any("do not count" in warning for warning in warnings)


def test_its_own_server_lines_describe_the_successor_ensemble(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    lines = "".join(f"server.{number}=new{number}:2888:3888;218{number}\n" for number in (1, 2, 3))
    path.write_text(f"{lines}zkstore.observe=zk1,zk2\nreconfigEnabled=true\n", encoding="utf-8")
    config, warnings = load(path, {"data_dir": str(tmp_path), "my_id": "2"}, {})
    there = config.ensemble
    assert there is not None and there.is_apaches and there.successor is not None
    assert [each.addresses[0].host for each in there.others] == ["zk1", "zk2"]
    assert there.server_id == 101, "no voter there has this number"

    successor = there.successor
    assert not successor.is_apaches and successor.config_file == path and there.config_file is None
    assert successor.server_id == 2 and successor.membership.voters == {1, 2, 3}
    assert config.client_port == 2182
    assert not any("count" in warning for warning in warnings)


def test_lines_of_the_observed_ensemble_name_no_successor(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text("server.1=zk1:2888:3888\nserver.2=zk2:2888:3888\nzkstore.observe=zk1\n", encoding="utf-8")
    config, warnings = load(path, {"data_dir": str(tmp_path), "my_id": "2"}, {})
    assert config.ensemble is not None and config.ensemble.successor is None
    assert any("do not count" in warning for warning in warnings)
