"""Real ClickHouse processes for tests: today's engine from chdb-core, and Debian's clickhouse-server."""

import importlib.util
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

from tests.trials import missing, require
from tests.waiting import DEADLINE_S, wait_until
from zkstore.testing.ports import free_ports


class QueryError(Exception):
    """ClickHouse has answered a query with an error."""


def _xml(settings: Mapping[str, object]) -> str:
    return "".join(f"<{name}>{value}</{name}>" for name, value in settings.items())


def _zookeeper(hosts: str, settings: Mapping[str, object]) -> str:
    nodes = (dict(zip(("host", "port"), each.rsplit(":", 1), strict=True)) for each in hosts.split(","))
    return "".join(_xml({"node": _xml(node)}) for node in nodes) + _xml(settings)


class Engine:
    """The engine of chdb-core. It has no interserver port, so its replicated tables are read-only."""

    def __init__(self, process: subprocess.Popen[str], log_file: Path) -> None:
        self._process = process
        self._log_file = log_file

    def query(self, sql: str) -> str:
        """Return a query's rows, with tabs between the columns. Raises QueryError."""
        assert self._process.stdin is not None and self._process.stdout is not None
        print(sql, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"ClickHouse has ended; its log says:\n{self.log()[-5000:]}"
        answer = json.loads(line)
        if "error" in answer:
            raise QueryError(answer["error"])
        return str(answer["rows"]).strip()

    def log(self) -> str:
        return self._log_file.read_text(errors="replace")


@contextmanager
def engine(directory: Path, hosts: str, more: str = "", **zookeeper: object) -> Iterator[Engine]:
    """Run the engine as a client of `hosts`. `more` is further XML, and `zookeeper` has settings of that section."""
    if importlib.util.find_spec("chdb") is None:
        missing("this test needs `pip install --no-deps chdb-core`")
    directory.mkdir(exist_ok=True)
    config, log_file = directory / "config.xml", directory / "log"
    settings = {
        "logger": _xml({"level": "debug", "console": 1, "async": 0}),
        "keeper_map_path_prefix": "/maps",
        "zookeeper": _zookeeper(hosts, zookeeper),
    }
    config.write_text(_xml({"clickhouse": _xml(settings) + more}))
    command = [sys.executable, "-P", Path(__file__).with_name("chdb_client.py"), directory / "data", config]
    environment = {**os.environ, "AWS_EC2_METADATA_DISABLED": "true"}  # It must not look for a cloud.
    with (
        log_file.open("w") as log,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, env=environment
        ) as process,
    ):
        try:
            yield Engine(process, log_file)
        finally:
            process.kill()


class DebianServer:
    """Debian's clickhouse-server, which is older than Keeper."""

    def __init__(self, http_port: int) -> None:
        self._url = f"http://127.0.0.1:{http_port}/"

    def query(self, sql: str) -> str:
        """Return a query's rows, with tabs between the columns. Raises QueryError."""
        try:
            with build_opener(ProxyHandler({})).open(self._url, sql.encode(), DEADLINE_S) as response:
                return str(response.read().decode()).strip()
        except HTTPError as error:
            with error:
                raise QueryError(error.read().decode()) from None

    def is_up(self) -> bool:
        with suppress(OSError):
            return self.query("SELECT 1") == "1"
        return False


@contextmanager
def debian_server(directory: Path, hosts: str) -> Iterator[DebianServer]:
    """Run the server as a client of `hosts`, and wait until it answers."""
    require("clickhouse-server")
    directory.mkdir()
    http_port, tcp_port, interserver_port = free_ports(3)
    user = {"password": "", "networks": _xml({"ip": "127.0.0.1"}), "profile": "default", "quota": "default"}
    settings = {
        "logger": _xml({"level": "information", "console": 1}),
        "path": f"{directory}/",
        "listen_host": "127.0.0.1",
        "http_port": http_port,
        "tcp_port": tcp_port,
        "interserver_http_host": "127.0.0.1",
        "interserver_http_port": interserver_port,
        "mark_cache_size": 1 << 30,
        "profiles": "<default/>",
        "quotas": "<default/>",
        "users": _xml({"default": _xml(user)}),
        "zookeeper": _zookeeper(hosts, {}),
    }
    (directory / "config.xml").write_text(_xml({"yandex": _xml(settings)}))
    command = ["clickhouse-server", f"--config-file={directory}/config.xml"]
    log_file, server = directory / "log", DebianServer(http_port)
    with log_file.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, cwd=directory) as process:
        try:
            wait_until(lambda: server.is_up() or process.poll() is not None)
            assert process.poll() is None, log_file.read_text()
            yield server
        finally:
            process.kill()
