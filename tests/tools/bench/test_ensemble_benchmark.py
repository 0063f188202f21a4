"""The benchmark of a three-server ensemble."""

import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import call, patch

import pytest

from tools.bench.measures import failover
from tools.bench.measures.three_servers import LOADS, write_many, zxid_of
from tools.harness.load import Address, parse_addresses
from tools.harness.load_requests import MODES
from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.process import ServerProcess
from tools.harness.servers.under_test import CHECKOUT


def test_every_load_has_a_mode_of_the_generator() -> None:
    assert {mode for mode, *_ in LOADS} <= set(MODES)


def test_the_ensemble_benchmark_is_the_main_benchmark_with_three_servers() -> None:
    command = [sys.executable, "-m", "tools", "benchmark", "--servers", "3", "--help"]
    shown = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=True).stdout
    assert "of loads,failover,catchup,big" in " ".join(shown.split())


def test_addresses_are_listed_with_commas() -> None:
    expected: list[Address] = [("a", 1), ("b", 2)]
    assert parse_addresses("a:1,b:2") == expected
    with pytest.raises(ValueError, match="'b' is not HOST:PORT"):
        parse_addresses("a:1,b")


@pytest.mark.heavy
@pytest.mark.interop
def test_three_servers_elect_take_writes_and_lose_their_leader(tmp_path: Path) -> None:
    with EnsembleUnderTest(under_test.zkstore(), tmp_path) as ensemble:
        leader = ensemble.wait_until_serving()
        before = zxid_of(ensemble, leader)
        write_many(ensemble.addresses[leader], 1500)
        assert zxid_of(ensemble, leader) >= before + 1500
        assert failover.change_leader(ensemble, failover.KILL)[0] > 0
        ensemble.wait_until_serving()
        assert ensemble.memory().resident_mib > 0


@pytest.mark.heavy
def test_waiting_for_a_server_does_not_cut_its_shutdown_short(tmp_path: Path) -> None:
    with EnsembleUnderTest(under_test.zkstore(), tmp_path) as ensemble:
        leader = ensemble.wait_until_serving()
        with patch.object(ServerProcess, "send", autospec=True, side_effect=ServerProcess.send) as send:
            ensemble.kill(leader, signal.SIGTERM)
            ensemble.wait_for_exit(leader)
        process = send.call_args.args[0]
        assert send.call_args_list.count(call(process, signal.SIGTERM)) == 1
        assert process.exit_code == 0


@pytest.mark.heavy
@pytest.mark.parametrize(("keeps", "lost"), [("true", 0), ("false", 2)])
def test_lost_connections_are_counted(keeps: str, lost: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "SETTLE_S", 0)
    settings = failover.SETTINGS | {"zkstore.keepConnections": keeps}
    with EnsembleUnderTest(under_test.zkstore(), tmp_path, settings) as ensemble:
        assert failover.change_leader(ensemble, failover.CHANGES[0])[1] == lost
