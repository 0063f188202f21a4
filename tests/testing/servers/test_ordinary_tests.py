"""The test servers share their process with tests that fork, freeze the clock, or monkey-patch."""

import logging
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore import manual
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

_FORKING = """
import multiprocessing, socket, pytest
from zkstore.client import connect_blocking
from zkstore.testing.proxy import Proxy

@pytest.fixture
def fork():
    pools = []
    yield lambda: pools.append(multiprocessing.get_context("fork").Pool(1)) or pools[-1]
    for pool in pools:
        pool.terminate()

def count(address):
    with connect_blocking(address) as client:
        return client.counter("/n").add()

def test_crash(zk_server, fork):
    with socket.create_connection(("127.0.0.1", zk_server.port)) as before:
        count(zk_server.address)
        pool = fork()
        zk_server.crash()
        assert not before.recv(1)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", zk_server.port))
    zk_server.start()
    assert pool.apply(count, [zk_server.address]) == 2

def test_proxy(zk_server, fork):
    with Proxy(zk_server) as proxy:
        assert fork().apply(count, [proxy.address]) == 1
    with proxy:
        assert count(proxy.address) == 2

def test_ensemble(zk_ensemble, fork):
    pool = fork()
    zk_ensemble.leader().restart()
    zk_ensemble.wait_until_serving()
    assert pool.apply(count, [zk_ensemble.address]) == 1
"""
_FROZEN = """
import subprocess, sys, time, pytest
from concurrent.futures import ThreadPoolExecutor
from freezegun import freeze_time
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server

DIES = '''
import os, sys
from zkstore.client import connect_blocking
with connect_blocking(sys.argv[1], timeout_ms=2000, connect_timeout_ms=60_000) as client, client.register("/dead"):
    os._exit(0)
'''

@pytest.mark.parametrize("day", ["2020-01-01", "2120-01-01"])
def test_sessions_end_and_last_during_and_after_a_freeze(day):
    def outlive_another():
        subprocess.run([sys.executable, "-c", DIES, server.address], check=True)
        while client.exists("/dead"):
            time.sleep(0.05)
        held.check()

    with Server(tick_ms=100, session_timeout_ms_max=60_000) as server:
        with connect_blocking(server.address, timeout_ms=60_000) as client, client.lock("/lock") as held:
            with freeze_time(day):
                outlive_another()
                with pytest.raises(TimeoutError):
                    client.queue("/empty").take(timeout_ms=10).__enter__()
                server.restart()
            outlive_another()

def test_writes_overlap():
    def write(count):
        return len([client.create("/n", sequential=True) for _ in range(count)])

    with freeze_time("2020-01-01"), Server() as server, connect_blocking(server.address) as client:
        with ThreadPoolExecutor() as pool:
            assert sum(pool.map(write, [3, 9, 27, 81])) == 120
"""
_ONLY_FREEZING = """
import sys, freezegun, zkstore.testing.pytest_plugin
with freezegun.freeze_time("2020-01-01"):
    assert "zkstore.testing.servers" not in sys.modules
from zkstore.testing import *
assert Server.__name__ == "Server"
"""
_GREEN = """
from zkstore.client import connect_blocking

def test_inside(zk_server):
    pass

def test_outside(zk_address):
    with connect_blocking(zk_address) as client:
        assert client.create("/a")
"""


def pytest_in(folder: Path, tests: str, conftest: str = "") -> str:
    (folder / "test_app.py").write_text(tests)
    (folder / "conftest.py").write_text(conftest)
    command = [sys.executable, "-m", "pytest", "--basetemp=tmp"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=DEADLINE_S).stdout


@pytest.mark.heavy
def test_a_forked_worker_keeps_nothing_of_a_server_alive(tmp_path: Path) -> None:
    assert "3 passed" in (output := pytest_in(tmp_path, _FORKING)), output


@pytest.mark.heavy
def test_a_frozen_clock_stops_neither_the_server_nor_the_blocking_client(tmp_path: Path) -> None:
    assert "3 passed" in (output := pytest_in(tmp_path, _FROZEN)), output


@pytest.mark.thorough
def test_a_suite_that_only_freezes_the_clock_imports_no_server() -> None:
    subprocess.run([sys.executable, "-c", _ONLY_FREEZING], check=True, timeout=DEADLINE_S)


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "patch"), [("gevent", "monkey.patch_all"), ("eventlet", "patcher.monkey_patch")])
def test_a_monkey_patch_is_named_and_the_manuals_cure_works(tmp_path: Path, name: str, patch: str) -> None:
    (cure,) = re.findall(r"(?ms)^# conftest\.py\n(.*?)^```", manual.source("tune-tests"))
    cure = cure.replace("2182", str(free_ports(1)[0]))
    output = pytest_in(tmp_path, _GREEN, f"from {name} import {patch.partition('.')[0]}\n{patch}()\n{cure}")
    assert f"{name} has monkey-patched" in output and re.search(r"1 passed.* 1 error", output), output


@pytest.mark.heavy
@pytest.mark.parametrize("option", ["select", "aggressive"])  # grequests uses the first.
def test_a_server_runs_and_a_test_forks_if_only_sockets_are_patched(tmp_path: Path, option: str) -> None:
    patch = f"from gevent import monkey\nmonkey.patch_all(thread=False, {option}=False)"
    tests = _GREEN.replace("zk_address)", "zk_server)", 1).replace("zk_address", "zk_server.address")
    tests += "        import subprocess\n        assert subprocess.call('true') == 0\n"
    assert "2 passed" in (output := pytest_in(tmp_path, tests, patch)), output


def test_hanging_up_over_a_limit_is_logged_at_the_level_that_pytest_shows(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)
    with Server() as server, socket.create_connection(("127.0.0.1", server.port)) as client:
        client.sendall((2_000_000).to_bytes(4) + bytes(100))
        wait_until(lambda: "closed: a frame of 2000000 bytes is longer than jute.maxbuffer" in caplog.text)


def test_no_timed_snapshot_calls_the_mocks_of_a_test_unless_it_sets_an_interval(tmp_path: Path) -> None:
    assert Server(tmp_path)._config().snapshot_interval == 0
    assert Server(tmp_path, snapshot_interval="2s")._config().snapshot_interval == 2
    assert Server(tmp_path, lines=["zkstore.snapshotInterval=3s"])._config().snapshot_interval == 3
