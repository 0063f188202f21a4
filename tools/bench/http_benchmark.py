"""Measures the storage API beside Consul's key-value store and etcd's JSON gateway, one server each, in turns.

    apt install wrk
    micromamba create -y -p build/peers -c conda-forge consul etcd
    python -m tools bench-http --peers build/peers/bin

The output is the table of the manual's page on performance. The loads with a login, TLS or waiters run on zkstore
alone. A response that is no success fails the run, and so does a broken connection.
"""

import argparse
import base64
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from statistics import geometric_mean, median
from time import monotonic, sleep
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from tools.bench import fanout
from tools.harness.load import LoadError, positive
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer, ServerUnderTestError
from zkstore.client import connect_blocking, digest_acl
from zkstore.testing.ports import free_ports
from zkstore.testing.process import START_S_MAX

HOST: Final = "127.0.0.1"
PEERS: Final = ("Consul", "etcd")
_USER, _PASSWORD = "bench", "password"
_WAITER_ROUNDS: Final = 3


class Load(NamedTuple):
    """What `wrk` sends. A caller with a login comes through a proxy, so that the server treats it as a remote one."""

    name: str
    method: str
    connections: int
    value_bytes: int = 100
    reconnects: bool = False
    has_login: bool = False
    has_tls: bool = False

    @property
    def key(self) -> str:
        """The key that it reads or writes."""
        return "closed" if self.has_login else f"open-{self.value_bytes}"


LOADS: Final = (
    Load("`GET`, one caller", "GET", 1),
    Load("`GET`, 50 callers", "GET", 50),
    Load("`GET` of 50 kB, 50 callers", "GET", 50, 50_000),
    Load("`GET` on a new connection, 10 callers", "GET", 10, reconnects=True),
    Load("`PUT`, one caller", "PUT", 1),
    Load("`PUT`, 50 callers", "PUT", 50),
    Load("`GET` with a password, 50 callers", "GET", 50, has_login=True),
    Load("`GET` with a password over HTTPS, 50 callers", "GET", 50, has_login=True, has_tls=True),
    Load("`PUT` with a password over HTTPS, 50 callers", "PUT", 50, has_login=True, has_tls=True),
    Load("`GET` on a new HTTPS connection, 10 callers", "GET", 10, reconnects=True, has_login=True, has_tls=True),
)


class Store(NamedTuple):
    """A running server, with its HTTP port."""

    name: str
    pid: int
    port: int

    def request(self, load: Load) -> tuple[str, str, str]:
        """Return the method, the URL and the body of a load's request."""
        origin = f"{'https' if load.has_tls else 'http'}://{HOST}:{self.port}"
        value = "v" * load.value_bytes if load.method == "PUT" else ""
        if self.name == "zkstore":
            return load.method, f"{origin}/api/v1/storage/{load.key}", value
        if self.name == "Consul":
            return load.method, f"{origin}/v1/kv/{load.key}{'' if value else '?raw'}", value
        fields = {"key": _base64(load.key), **({"value": _base64(value)} if value else {"serializable": True})}
        return "POST", f"{origin}/v3/kv/{'put' if value else 'range'}", json.dumps(fields)


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@contextmanager
def running_peer(name: str, programs: Path, folder: Path) -> Iterator[Store]:
    """Run Consul or etcd with its default durability, on loopback only, and store the loads' keys in it."""
    port, *others = free_ports(3)
    if name == "Consul":
        options = [
            *("agent", "-server", "-bootstrap", f"-data-dir={folder}/consul", f"-bind={HOST}", f"-http-port={port}"),
            *(f"-server-port={others[0]}", f"-serf-lan-port={others[1]}", "-serf-wan-port=-1", "-dns-port=-1"),
            *("-hcl=disable_update_check=true", "-hcl=limits{http_max_conns_per_client=1000}", "-log-level=err"),
        ]
    else:
        options = [
            *(f"--data-dir={folder}/etcd", f"--listen-peer-urls=http://{HOST}:{others[0]}", "--log-level=error"),
            *(f"--{kind}-client-urls=http://{HOST}:{port}" for kind in ("listen", "advertise")),
        ]
    command = [str(programs / name.lower()), *options]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            store = Store(name, process.pid, port)
            for value_bytes in {load.value_bytes for load in LOADS}:
                _store_value(store, value_bytes)
            yield store
        finally:
            process.terminate()


def _store_value(store: Store, value_bytes: int) -> None:
    method, url, body = store.request(Load("", "PUT", 1, value_bytes))
    deadline_s = monotonic() + START_S_MAX
    while monotonic() < deadline_s:
        with suppress(OSError), closing(HTTPConnection(HOST, store.port, timeout=START_S_MAX)) as link:
            link.request(method, urlsplit(url).path, body)
            if link.getresponse().status == 200:
                return
        sleep(0.2)
    raise ServerUnderTestError(f"{store.name} has not started")


@contextmanager
def running_zkstore(folder: Path) -> Iterator[tuple[Store, RunningServer]]:
    """Run zkstore with HTTP and HTTPS at one port, and store the loads' keys in it."""
    [port] = free_ports(1)
    settings = {
        "admin.serverPort": str(port),
        "admin.portUnification": "true",
        "ssl.keyStore.location": str(under_test.make_key_store(folder / "keys.pem")),
    }
    with RunningServer(under_test.zkstore(), folder / "zkstore", settings=settings) as server:
        server.wait_until_serving()
        with connect_blocking("{}:{}".format(*server.address)) as client:
            for key, load in {load.key: load for load in LOADS}.items():
                acl = digest_acl(_USER, _PASSWORD) if load.has_login else None
                client.create(f"/{key}", b"v" * load.value_bytes, acl=acl)
        yield Store("zkstore", server.pid, port), server


def measure(store: Store, load: Load, seconds: int, script: Path) -> tuple[float, float]:
    """Return the requests per second, and the server's processor time for each in microseconds."""
    method, url, body = store.request(load)
    headers = {"Connection": "close"} if load.reconnects else {}
    if load.has_login:
        headers |= {"Authorization": f"Basic {_base64(f'{_USER}:{_PASSWORD}')}", "X-Forwarded-For": "192.0.2.1"}
    lines = [f'wrk.method = "{method}"', *(f'wrk.headers["{name}"] = "{text}"' for name, text in headers.items())]
    script.write_text("\n".join([*lines, f"wrk.body = [[{body}]]" if body else ""]))

    before_s = under_test.processor_s(store.pid)
    command = ["wrk", "-t1", f"-c{load.connections}", f"-d{seconds}s", "-s", str(script), url]
    output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    count, rate = parse_output(output)
    return rate, (under_test.processor_s(store.pid) - before_s) / count * 1e6


def parse_output(output: str) -> tuple[int, float]:
    """Return the number of requests and their rate from the output of `wrk`. Raises LoadError unless all succeeded."""
    found = re.search(r"(?s) ([1-9]\d*) requests in .*Requests/sec: +([\d.]+)", output)
    if found is None or "Non-2xx" in output or "Socket errors" in output:
        raise LoadError(f"not all requests have succeeded:\n{output}")
    return int(found[1]), float(found[2])


def row(load: Load, rounds: Sequence[Mapping[str, tuple[float, float]]]) -> tuple[str, float | None]:
    """Return a load's line of the table, and its ratio to the better peer if there is one."""
    rates = {name: median(each[name][0] for each in rounds) for name in rounds[0]}
    best = max((rates[name] for name in PEERS if name in rates), default=None)
    ratio = None if best is None else rates["zkstore"] / best
    cells = [f"{round(rates[name], -1):,.0f}" if name in rates else "" for name in ("zkstore", *PEERS)]
    cells += ["" if ratio is None else f"{ratio:.2f}", f"{median(each['zkstore'][1] for each in rounds):,.0f}"]
    return f"| {load.name} | {' | '.join(cells)} |", ratio


def run(options: argparse.Namespace) -> None:
    """Start the servers, and print the table."""
    with under_test.scratch(None) as folder, ExitStack() as stack:
        ours, server = stack.enter_context(running_zkstore(folder))
        peers = [stack.enter_context(running_peer(name, options.peers, folder)) for name in PEERS if options.peers]
        script = folder / "load.lua"
        measure(ours, LOADS[0], 1, script)  # The first request loads the routes.

        print("| requests per second | zkstore | Consul | etcd | ratio | zkstore's processor time, µs |")
        print("|---|---:|---:|---:|---:|---:|")
        ratios = []
        for load in LOADS:
            stores = [ours] if load.has_login else [ours, *peers]
            rounds = [
                {store.name: measure(store, load, options.seconds, script) for store in stores}
                for _ in range(options.rounds)
            ]
            line, ratio = row(load, rounds)
            ratios += [] if ratio is None else [ratio]
            print(line, flush=True)

        waiters = fanout.run_over_http(server.address, ours.port, options.waiters, _WAITER_ROUNDS)
        rate = round(1000 * options.waiters / waiters.last_ms, -1)
        print(f"| replies to {options.waiters:,} waiters after one change | {rate:,.0f} | | | | |")
        if ratios:
            print(f"| geometric mean | | | | {geometric_mean(ratios):.2f} | |")
        print(f"\nBeside the waiters, the slowest read at the client port took {waiters.slowest_read_ms:.0f} ms.")


def main() -> int:
    """Measure and print the result. Return 1 if a server failed."""
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--peers", type=Path, metavar="FOLDER", help="a folder with the programs consul and etcd")
    arguments.add_argument("--rounds", type=positive, default=3, help="of which the median counts (default 3)")
    arguments.add_argument("--seconds", type=positive, default=2, help="of each round (default 2)")
    arguments.add_argument("--waiters", type=positive, default=1000, help="that one change wakes (default 1000)")
    options = arguments.parse_args()
    if shutil.which("wrk") is None:
        arguments.error("this needs the program wrk (Debian: apt install wrk)")
    try:
        run(options)
    except (LoadError, ServerUnderTestError, OSError) as error:
        print(f"bench-http: {error}", file=sys.stderr)
        return 1
    return 0
