"""The bystander's benchmark, with tiny loads."""

from collections.abc import Iterator

import pytest

from tools.bench import bystander, heavy_loads
from tools.harness import load
from tools.harness.load import LoadError
from tools.harness.load_requests import GET_DATA, read_request
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, four_letter_word


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningServer]:
    with RunningServer(under_test.zkstore(), tmp_path_factory.mktemp("bystander")) as running:
        running.wait_until_serving()
        yield running


def received(server: RunningServer) -> int:
    return int(four_letter_word(server.address, b"srvr").partition(b"Received: ")[2].split()[0])


@pytest.mark.parametrize("name", [name for name in heavy_loads.LOADS if name != "idle"])
def test_each_job_sends_requests_that_succeed(server: RunningServer, name: str) -> None:
    with heavy_loads.LOADS[name].prepare(server.address, b"/" + name.encode(), 3) as job:
        before = received(server)
        job()
        assert received(server) > before + 1


@pytest.mark.parametrize("frame", [read_request(1, GET_DATA, b"/missing"), heavy_loads.creates([b"/missing/child"])])
def test_a_request_that_fails_ends_the_load(server: RunningServer, frame: bytes) -> None:
    with load.setup_session(server.address) as session, pytest.raises(LoadError, match="a request failed"):
        heavy_loads.pipeline(session, [frame])


@pytest.mark.parametrize("servers", ["1", pytest.param("3", marks=pytest.mark.heavy)])
def test_the_table_has_the_waits_of_each_chosen_load(servers: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert bystander.main(["--only", "sets", "--scale", "0.001", "--no-apache", "--servers", servers]) == 0
    head, _, row = ([cell.strip() for cell in line.split("|")[1:-1]] for line in capsys.readouterr().out.splitlines())
    assert head == ["meanwhile", "zkstore: p99, ms", "longest, ms", "job, s"]
    assert row[0] == "100 pipelined sets"
    assert float(row[1].replace(",", "")) >= 0
