"""A real server with a limit of 256 MiB stays below it, and takes a neighbour's small writes, whatever others do."""

import itertools
import re
import ssl
import threading
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.authority import Authority
from tests.interop import greed
from tests.interop.conftest import USUAL_FLAGS, StartServer
from tests.waiting import DEADLINE_MS, wait_until
from tools.harness.raw_client import RawClient, create
from zkstore.protocol.opcodes import CreateMode

pytestmark = [pytest.mark.interop, pytest.mark.thorough]

_LIMIT_MIB = 256


def withstand(
    start_server: StartServer,
    connections: int,
    loads: Sequence[greed.Load],
    *flags: str,
    tls: ssl.SSLContext | None = None,
) -> None:
    limits = "--memory-bytes-max", f"{_LIMIT_MIB}m", "--connections-per-address-max", "0"
    server = start_server(*USUAL_FLAGS, *limits, *flags)
    is_over, codes, own_kib = threading.Event(), Counter[int](), [0]

    def measure() -> None:
        while not is_over.wait(0.01):  # Files that the server has mapped are the system's cache, and do not count.
            own_kib.extend(map(int, re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{server.pid}/status").read_text())))

    def write() -> None:
        for number in itertools.takewhile(lambda _: not is_over.wait(0.05), itertools.count()):
            codes.update(neighbour.call(each).code for each in greed.small_writes(number))

    with RawClient(server.port) as neighbour, ThreadPoolExecutor() as pool:
        neighbour.handshake(DEADLINE_MS)
        neighbour.call(create(1, b"/neighbour"))
        jobs = [pool.submit(measure), pool.submit(write)]
        try:
            with greed.Greed(server.port, connections, tls) as greedy:
                for load in loads:
                    load(greedy)
                before = codes.total()
                wait_until(lambda: codes.total() > before + 6 or jobs[1].done())
                if greed.reconnecting not in loads:  # That one uses up what new sessions may store for good.
                    assert greedy.client().call(create(1, b"/late", bytes(1_000))).code == 0
                assert greedy.client().call(create(1, b"/lock", bytes(1_000), CreateMode.EPHEMERAL)).code == 0
        finally:
            is_over.set()
        for job in jobs:
            job.result()
    assert set(codes) == {0}
    assert max(own_kib) < _LIMIT_MIB << 10
    assert "Traceback" not in server.log_text()


def test_a_neighbour_writes_while_others_fill_their_connections_and_the_tree(start_server: StartServer) -> None:
    withstand(start_server, 12, [greed.multi_reads, greed.large_values, greed.long_watches, greed.halves_of_requests])


@pytest.mark.long
@pytest.mark.parametrize("connections", [1, 50])
@pytest.mark.parametrize("load", [*greed.FILLING, *greed.HOLDING])
def test_it_withstands_each_load(start_server: StartServer, load: greed.Load, connections: int) -> None:
    withstand(start_server, connections, [load])


@pytest.mark.long
@pytest.mark.parametrize("load", greed.HOLDING)
def test_it_withstands_each_load_beside_a_full_tree(start_server: StartServer, load: greed.Load) -> None:
    withstand(start_server, 50, [greed.large_values, load])


@pytest.mark.long
@pytest.mark.parametrize(
    "load", [greed.large_values, greed.multi_reads, greed.listings, greed.unread_events, greed.mirrored_changes]
)
def test_it_withstands_loads_over_tls(start_server: StartServer, load: greed.Load, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    certificate = "--tls-certificate-file", str(authority.server("server", "localhost"))
    flags = "--port-unification", "true", "--tls-client-auth", "none", *certificate
    withstand(start_server, 50, [load], *flags, tls=authority.client_context())


@pytest.mark.long
@pytest.mark.parametrize("load", greed.READING_HISTORY)
def test_it_withstands_reads_of_history(start_server: StartServer, load: greed.Load) -> None:
    withstand(start_server, 20, [load], "--history-enabled", "true")
