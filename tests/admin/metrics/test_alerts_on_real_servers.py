"""Every alert fires on what real servers export in its trouble, and none fires while all is well.

Prometheus's own evaluator gets the scrapes. They count as 15 s apart, and the last one lasts for half an hour.
"""

# ruff: noqa: F811

import ctypes
import json
import re
import select
import shutil
import socket
import struct
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from importlib import resources
from pathlib import Path

import pytest

from tests.authority import Authority
from tests.interop.processes import ServerProcess
from tests.server.cluster.apache_voter import Voter, forget_stat, records, voter  # noqa: F401
from tests.server.takeover.participants import Participants
from tests.small_disk import fill, small_disk
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from tools.crash.corruption.scrub_sweep import flip
from tools.harness.raw_client import RawClient, connect_request, create, set_data
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.heavy

RULES = (resources.files("zkstore.admin.metrics") / "files" / "alerts.yml").read_text()
NAMED = set(re.findall(r"\w+", RULES))
OF_THE_MACHINE = {"Stalls", "SlowDisk", "DiskLow"}
"""These rightly fire if the machine that runs the tests is overloaded or full."""
_LASTS = 130
_ATTACH_FILTER = 26
_RATES = ("fsynctime_sum", "fsynctime_count")

Scrape = dict[str, float]


class Job:
    """The servers that Prometheus scrapes, and the scrapes so far."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ports: list[int] = []
        self.scrapes: list[Scrape] = []

    def target(self) -> dict[str, object]:
        """Return the settings for one more server."""
        self._ports += free_ports(1)
        return {"metrics_host": "127.0.0.1", "metrics_port": self._ports[-1]}

    def flags(self) -> list[str]:
        return [f"--{name.replace('_', '-')}={value}" for name, value in self.target().items()]

    def ensemble(self, count: int = 3, **settings: object) -> Ensemble:
        ensemble = Ensemble(count, self._directory / "ensemble", **settings)
        for server in ensemble.servers.values():
            server._settings |= {name: str(value) for name, value in self.target().items()}
        return ensemble

    def scrape(self) -> Scrape:
        found = {}
        for port in self._ports:
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=DEADLINE_S) as response:
                    lines = ["up 1", *response.read().decode().splitlines()]
            except OSError as error:
                getattr(error, "close", lambda: None)()
                lines = ["up 0"]
            for name, labels, value in re.findall(r"(?m)^(\w+)(?:\{(.*)\})? ([-+\d.e]+)$", "\n".join(lines)):
                if name in NAMED:
                    found[f'{name}{{job="zkstore",instance="{port}",{labels}}}'] = float(value)
        return found

    def record(self, times: int = 1) -> None:
        self.scrapes += [self.scrape()] * times

    def has(self, series: str, test: Callable[[float], object] = bool) -> bool:
        return any(test(value) for key, value in self.scrape().items() if re.match(series, key))

    def fired(self) -> set[str]:
        """Return the alerts that fire at some time, if the present state lasts."""
        scrapes, series = [*self.scrapes, self.scrape()], []
        for key in {key for each in scrapes for key in each}:
            values = [f"{each[key]:f}" if key in each else "stale" for each in scrapes]
            if key in scrapes[-1]:
                step = max(0, scrapes[-1][key] - scrapes[0].get(key, 0)) if key.startswith(_RATES) else 0
                values[-1] += f"+{step:f}x{_LASTS}"
            series.append({"series": key, "values": " ".join(values)})
        asked = {
            "expr": 'count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[2h]))',
            "eval_time": f"{15 * (len(scrapes) + _LASTS - 1)}s",
        }
        test = {"interval": "15s", "input_series": series, "promql_expr_test": [asked]}
        (self._directory / "rules.yml").write_text(RULES)
        (self._directory / "test.yml").write_text(
            json.dumps({"rule_files": ["rules.yml"], "evaluation_interval": "15s", "tests": [test]})
        )
        command = ["promtool", "test", "rules", "test.yml"]
        done = subprocess.run(command, cwd=self._directory, capture_output=True, text=True, check=False)
        said = done.stdout + done.stderr  # It expects no alert, and so prints those that it has got.
        assert done.returncode == 0 or "got:" in said, said
        return set(re.findall(r'alertname="Zkstore(\w+)"', said))

    def expect(self, *names: str, meanwhile: Callable[[], object] = lambda: None) -> set[str]:
        """Wait until these alerts fire, and return all that do."""

        def all_fired() -> set[str] | None:
            meanwhile()
            fired = self.fired()
            return fired if fired >= {*names} else None

        return wait_until(all_fired, self.fired)


@pytest.fixture
def job(tmp_path: Path) -> Job:
    require("promtool")
    return Job(tmp_path)


def write(server: Server, *paths: str, size: int = 0) -> None:
    with connect_blocking(server.address) as client:
        for path in paths:
            client.create(path, bytes(size))


def test_each_alert_is_expected_by_one_of_these_tests() -> None:
    expected = re.findall(r'"(\w+)"', "".join(re.findall(r"job\.expect\(.*", Path(__file__).read_text())))
    assert set(expected) == set(re.findall(r"alert: Zkstore(\w+)", RULES))


@pytest.mark.parametrize("count", [3, 5])
def test_none_fires_on_a_healthy_ensemble_or_in_a_rolling_restart(job: Job, count: int) -> None:
    def settle() -> None:
        ensemble.wait_until_serving()
        wait_until(lambda: job.has("synced_followers", lambda value: value == count - 1))
        wait_until(lambda: not job.has("zkstore_faults"))

    with job.ensemble(count, tick_ms=2000, keep_connections=True) as ensemble:
        write(ensemble.leader(), "/a")
        settle()
        job.record(8)
        assert job.fired() - OF_THE_MACHINE == set()
        for server in ensemble.servers.values():
            ensemble.lead(server)  # The worst order always restarts the leader.
            server.stop()
            job.record()
            ensemble.leader()
            job.record(2)
            server.start()
            job.record()
            settle()
            job.record()
        assert job.fired() - OF_THE_MACHINE == set()


def test_servers_stop(job: Job) -> None:
    with job.ensemble() as ensemble:
        first, second = ensemble.followers()
        job.record()
        first.stop()
        job.expect("ServerDown", "VoterMissing", "Fault")
        second.stop()
        job.expect("NoLeader", "NotServing")


def test_the_leader_keeps_changing(job: Job) -> None:
    with job.ensemble() as ensemble:
        for _ in range(5):
            job.record(4)
            ensemble.lead(ensemble.followers()[0])
        job.expect("ManyElections")


def test_no_leader_commits_behind_a_wrong_mtu(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    # A socket filter: load the packet's length, and drop the packet if that is above 1,400.
    steps = [(0x80, 0, 0, 0), (0x25, 0, 1, 1400), (6, 0, 0, 0), (6, 0, 0, 0xFFFF)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    ensemble, real_connect = job.ensemble(tick_ms=2000), socket.socket.connect
    quorum_ports = {port.number for port in ensemble._held_ports[::3]}

    def connect(self: socket.socket, address: tuple[str, int]) -> None:
        if address[1] in quorum_ports:
            self.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, struct.pack("HP", 4, ctypes.addressof(program)))
        real_connect(self, address)

    def has_stalled() -> bool:
        """A leader may step down unseen, and drop the write. So each new connection sends another one."""
        if not clients or (select.select([clients[-1].socket], [], [], 0)[0] and clients[-1].receive_frame() is None):
            clients.append(stack.enter_context(RawClient(ensemble.leader().port)))
            clients[-1].send(connect_request(30_000) + create(1, b"/a", bytes(5000)))
        job.scrapes[:] = [job.scrape()]
        return any(
            value > 0 if "no_commits" in key else "tolerated" in key and value < 0
            for key, value in job.scrapes[0].items()
        )

    monkeypatch.setattr(socket.socket, "connect", connect)
    clients: list[RawClient] = []
    with ensemble, ExitStack() as stack:
        wait_until(has_stalled)
    assert "WritesFail" not in job.fired(), "a single stall wakes nobody"
    job.scrapes = [*job.scrapes, {}, {}] * 3
    assert "WritesFail" in job.fired(), "one scrape in three has that fault, whoever leads in between"


@pytest.mark.parametrize(("series", "value"), [("failures_tolerated{", -1), ('faults{kind="no_commits",', 1)])
def test_either_sign_of_a_stall_is_enough_if_leaders_show_it_in_turn(job: Job, series: str, value: int) -> None:
    def stall(leader: int, uptime: int = 0) -> Scrape:
        return {f'zkstore_{series}job="zkstore",instance="{leader}"}}': value, 'uptime{job="zkstore"}': uptime}

    job.scrapes = [stall(1), stall(1)]
    assert "WritesFail" not in job.fired()
    job.scrapes = [each for leader in (1, 2, 3) for each in (stall(leader), stall(leader), {})]
    assert "WritesFail" in job.fired()
    job.scrapes = [each for leader in (1, 2, 3) for each in (stall(leader, uptime=9 - leader), {}, {})]
    assert ("WritesFail" in job.fired()) == ("no_commits" in series), "restarts explain only a lack of quorum"


def test_a_follower_has_a_slow_disk(job: Job) -> None:
    with job.ensemble(tick_ms=2000) as ensemble, connect_blocking(ensemble.leader().address) as client:
        slow = ensemble.followers()[0]
        job.record()
        with slow.disk_slow(100):
            client.create("/a")
            job.expect("SlowDisk")
        with slow.disk_slow(6000):
            wait_until(lambda: client.set("/a", b"") and job.has("zkstore_learner_lag_seconds", lambda lag: lag >= 2))
            job.record(6)
        job.expect("LearnerLags")


def test_a_tree_changes_in_memory(job: Job) -> None:
    with job.ensemble() as ensemble:
        ensemble.followers()[0].run(lambda service: setattr(service.replica.tree, "digest", 1))
        job.expect("TreesDiffer")


def test_a_member_has_run_alone(job: Job) -> None:
    with job.ensemble() as ensemble:
        odd = ensemble.followers()[0]
        write(odd, "/shared")
        odd.stop()
        with Server(job._directory / "alone") as alone:
            write(alone, "/other")
        shutil.rmtree(odd.data_dir)
        assert main(["restore", str(alone.data_dir), str(odd.data_dir)]) == 0
        odd.start(is_waiting=False)
        job.expect("Fork")


def test_an_observer_differs_from_apache(job: Job, voter: Voter, tmp_path: Path) -> None:
    def differs() -> bool:
        with voter.lock:
            voter.ensemble.run(1)
        return job.has("digest_mismatches_count")

    with Server(tmp_path / "data", observe=voter.address, **job.target()) as server:
        job.record()
        assert job.fired() - OF_THE_MACHINE == set()
        for path in records(server):
            if not path.startswith(b"/zookeeper"):
                server.run(lambda service, path=path: forget_stat(service, path))
        wait_until(differs)
        job.expect("DiffersFromApache")


def test_an_old_server_comes_back_after_a_takeover(job: Job, tmp_path: Path) -> None:
    with ExitStack() as stack:
        new_servers = Participants(tmp_path, stack)
        new_servers.take_over()
        new_servers.reach("succeeded")
        scraped = new_servers.servers[0]
        scraped._settings |= {name: str(value) for name, value in job.target().items()}
        scraped.restart()
        assert "OldServerRuns" not in job.fired()
        with socket.create_server(new_servers.order.held[0]):
            job.expect("OldServerRuns")


@pytest.fixture
def server(job: Job, tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "data", admin_port=0, **job.target()) as server:
        job.record()
        yield server


def test_znodes_grow(job: Job, server: Server) -> None:
    write(server, "/value", size=900_000)
    write(server, *(f"/value/{number:09000}" for number in range(100)))
    job.expect("LargeValue", "LargeList")


def test_a_server_stands_still(job: Job, server: Server) -> None:
    wait_until(
        lambda: server.run(lambda _: time.sleep(2)) or job.has(r"zkstore_stall_seconds\{.*0.99", lambda s: s > 0.5)
    )
    job.expect("Stalls")


def test_a_file_is_damaged(job: Job, server: Server) -> None:
    write(server, "/a")
    wait_until(lambda: main(["scrub", server.address]) == 0)
    with server.disk_full():
        flip(server.data_dir / "log" / "data.mdb", 16)
        server.run(lambda service: service.view.warnings.scrubs.request())
        job.expect("DamageFound", "DamageUnrepaired")


def test_a_server_has_been_neglected(job: Job, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    certificate = authority.server("old", not_after=datetime.now(UTC) + timedelta(days=2))
    tls = {"secure_client_port": 0, "tls_certificate_file": certificate, "tls_ca_file": authority.ca_file}
    with Server(tmp_path / "data", backup_warning_hours=0.0001, **tls, **job.target()) as server:
        (server.data_dir / "broken-20260101T000000Z-I15").mkdir()
        job.expect("CertificateExpires", "BackupOld", "EndedBroken")


def test_the_history_has_too_little_room(job: Job, tmp_path: Path) -> None:
    with Server(tmp_path / "data", history_bytes_max="1M", **job.target()) as server:
        write(server, *(f"/{number}" for number in range(8)), size=500_000)
        job.expect("HistoryOverBudget", "HistoryShort")


def test_a_disk_is_low_before_it_is_full(job: Job, tmp_path: Path) -> None:
    with small_disk(tmp_path, 64) as disk, Server(disk / "data", **job.target()):
        (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - (8 << 20)))
        assert "DiskFails" not in job.expect("DiskLow")
        fill(disk)
        job.expect("DiskFails")


def test_memory_is_tight_before_writes_fail_at_the_smallest_limit(job: Job, tmp_path: Path) -> None:
    with ServerProcess(tmp_path / "data", "--memory-bytes-max=256M", *job.flags()) as server:
        server.wait_until_ready()
        with RawClient(server.port) as client:
            client.handshake()
            paths = (b"/%d" % number for number in range(10_000))

            def grows() -> bool:
                return all(client.call(create(1, next(paths), bytes(700_000))).code == 0 for _ in range(6))

            def fill_four_fifths() -> None:
                while not job.has("zkstore_memory_used_ratio", lambda ratio: ratio > 0.8):
                    assert grows()

            assert "MemoryTight" not in job.fired()
            # A checkpoint takes memory for a while, so the ratio can fall again before the alert's scrape.
            assert "WritesFail" not in job.expect("MemoryTight", meanwhile=fill_four_fifths)
            assert client.call(set_data(1, b"/", b"there is room")).code == 0
            wait_until(lambda: not grows() and job.has('zkstore_faults.*"memory"'))
            job.record(3)
            # The first refusal may end with a checkpoint, which frees memory.
            job.expect("WritesFail", meanwhile=grows)


@pytest.mark.parametrize(("flags", "count"), [([], 130), (["--connections-max=10"], 9)])
def test_connections_are_short_before_one_is_refused(job: Job, tmp_path: Path, flags: list[str], count: int) -> None:
    flags = [*flags, "--connections-per-address-max=0", "--handshake-timeout-ms=600000", *job.flags()]
    with ServerProcess(tmp_path / "data", *flags, open_files_max=240) as server, ExitStack() as stack:
        server.wait_until_ready()
        for _ in range(count):
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        assert "Fault" not in job.expect("DescriptorsShort")
        assert not server.logged("refused")
