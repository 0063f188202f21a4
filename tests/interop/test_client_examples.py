"""The manual's recipe examples that need both event loops, Apache, or three processes."""

import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import date
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from fastapi.testclient import TestClient

from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers.under_test import CHECKOUT
from zkstore import manual
from zkstore.client import Address, connect, connect_blocking, dial_tcp
from zkstore.model.acl import ALL, CREATE, WRITE, Acl
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server


def block(language: str, beginning: str = "") -> str:
    (text,) = re.findall(f"^```{language}\n({beginning}.*?)^```", manual.source("recipes"), re.MULTILINE | re.DOTALL)
    return str(text)


@pytest.fixture(scope="module", params=["zkstore", pytest.param("apache", marks=pytest.mark.thorough)])
def port(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    home = tmp_path_factory.mktemp("examples")
    if request.param == "zkstore":
        with Server(home) as server:
            yield server.port
        return
    require_apache()
    apache = ApacheServer(home)
    try:
        apache.start()
        yield apache.port
    finally:
        apache.kill()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_first_example_runs_as_it_stands(port: int, backend: str) -> None:
    """Only its `...` is filled in, and its three names lead to the one server."""
    data, fences, paths = backend.encode(), [], []

    async def write(row: str, fence: int) -> None:
        fences.append(fence)

    async def dial(_: Address) -> Any:
        return await dial_tcp(Address("127.0.0.1", port))

    def is_last(change: Any) -> bool:
        paths.append(change.path)
        if len(paths) == 1:
            other.create("/services/web", ephemeral=True)
        return len(paths) == 2

    names: dict[str, Any] = {"connect": partial(connect, dial=dial), "storage": SimpleNamespace(write=write)}
    names |= {"row": "a row", "data": data, "is_last": is_last}
    body = block("py").replace("...", "if is_last(change): break")
    exec("async def main():\n" + textwrap.indent(body, "    "), names)
    with connect_blocking(f"127.0.0.1:{port}/app") as other:
        other.ensure_path("/report")
        other.ensure_path("/services")
        anyio.run(names["main"], backend=backend)
        other.sync()
        written, stat = other.get("/report")
        assert other.lock("/locks/report").contenders() == []
    assert (written, paths) == (data, ["/services", "/services/web"])
    assert 0 < fences[0] < stat.mzxid


def example(page: str, name: str) -> dict[str, Any]:
    names: dict[str, Any] = {"__name__": name}
    (code,) = re.findall(f"(?ms)^# {name}.py\n(.*?)^```", manual.source(page))
    exec(compile(code, name, "exec", dont_inherit=True), names)
    return names


@pytest.mark.heavy
@pytest.mark.parametrize(("page", "name"), [("recipes", "service"), ("frameworks", "leader")])
def test_a_leaders_job_goes_on_after_it_has_raised_and_after_its_server_was_away(
    zk_server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, page: str, name: str
) -> None:
    def erase_its_work() -> None:
        admin.retry(admin.set, "/shop/leader", b"")
        for report in set(admin.retry(admin.children, "/shop")) - {"leader", "nightly", "settings"}:
            admin.delete(f"/shop/{report}")

    def has_worked() -> bool:
        reports = [each for each in admin.retry(admin.children, "/shop") if each.startswith("report-")]
        return bool(reports or admin.retry(admin.get, "/shop/leader")[0])

    def allow(perms: int) -> None:
        for path in ("/shop", "/shop/leader"):
            admin.set_acl(path, [Acl(perms, "world", "anyone")])

    monkeypatch.setenv("ZK", zk_server.address)
    with connect_blocking(zk_server.address) as admin:
        admin.ensure_path("/shop/leader")
        with TestClient(example(page, name)["app"]) as web:
            wait_until(has_worked)
            allow(ALL & ~CREATE & ~WRITE)
            for report in [each for each in admin.children("/shop") if each.startswith("report-")]:
                admin.delete(f"/shop/{report}")
            wait_until(lambda: "joining the election again" in caplog.text)
            allow(ALL)
            for fault in (lambda: None, zk_server.crash, lambda: [*map(zk_server.expire, zk_server.sessions)]):
                fault()
                if not zk_server.is_running:
                    zk_server.start()
                erase_its_work()
                wait_until(has_worked)
            if name == "service":
                admin.create("/shop/settings", b"new")
                wait_until(lambda: web.get("/settings").content == b"new")
            caplog.clear()
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


@pytest.mark.heavy
def test_the_shop_goes_on_after_an_order_has_raised_and_after_its_server_was_away(
    zk_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZK", zk_server.address)
    with TestClient(example("frameworks", "shop")["app"], raise_server_exceptions=False) as web:
        with connect_blocking(zk_server.address) as admin:
            admin.create("/shop/locks/stock", makepath=True)
            for perms, status in ((ALL & ~CREATE, 500), (ALL, 200)):
                admin.set_acl("/shop/locks/stock", [Acl(perms, "world", "anyone")])
                assert web.post("/order").status_code == status
        zk_server.expire(*zk_server.sessions)
        zk_server.restart()
        web.put("/config", json={"page_size": 7})
        assert web.post("/order").json()["page_size"] == 7


@pytest.mark.heavy
def test_the_readmes_worker_goes_on_after_a_bad_value_and_after_its_server_was_away(zk_server: Server) -> None:
    code = re.findall(r"(?ms)^# worker.py\n(.*?)^```", (CHECKOUT / "README.md").read_text())[0]
    command = [sys.executable, "-c", code.replace("127.0.0.1:2181", zk_server.address)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as worker, ExitStack() as stack:
        stack.callback(worker.kill)
        assert worker.stdout.readline() == "threads: 4\n"
        zk_server.expire(*zk_server.sessions)
        zk_server.restart()
        with connect_blocking(zk_server.address) as admin:
            admin.create("/shop/threads", b"many", makepath=True)
            admin.set("/shop/threads", b"8")
        assert worker.stdout.readline() == "threads: 8\n"


def test_the_web_service_has_at_most_40_lines() -> None:
    assert len(block("python", "# service.py").splitlines()) <= 40


def settings_at(port: int, new: bytes | None = None) -> bytes | None:
    """Return a worker's response, or None while it is not listening."""
    connection = HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)
    try:
        connection.request("GET" if new is None else "PUT", "/settings", new)
        return connection.getresponse().read()
    except ConnectionRefusedError:
        return None
    finally:
        connection.close()


@pytest.mark.heavy
def test_three_workers_share_their_settings_and_another_leads_when_the_leader_is_killed(tmp_path: Path) -> None:
    (tmp_path / "service.py").write_text(block("python", "# service.py"))
    with ExitStack() as stack:
        server = stack.enter_context(Server(tmp_path / "data", tick_ms=150))  # sessions last 3 s
        client = stack.enter_context(connect_blocking(f"{server.address}/shop"))
        workers = {}
        for port in free_ports(3):
            command = [sys.executable, "-m", "uvicorn", "service:app", f"--port={port}", f"--app-dir={tmp_path}"]
            worker = subprocess.Popen([*command, "--log-level=warning"], env={**os.environ, "ZK": server.address})
            stack.enter_context(worker)
            stack.callback(worker.kill)
            workers[port] = worker

        def share(text: bytes) -> None:
            assert settings_at(min(workers), text) == text
            wait_until(lambda: all(settings_at(port) == text for port in workers))

        def next_reporter() -> int:
            """The port of the worker that writes today's report."""
            wait_until(lambda: client.exists(f"/report-{date.today()}") is not None)
            report = f"/{client.children('/')[-2]}"
            (port,) = [port for port, each in workers.items() if client.get(report)[0] == b"by %d" % each.pid]
            return port

        wait_until(lambda: all(settings_at(port) == b"" for port in workers))
        share(b"colour=red")
        wait_until(lambda: len(client.election("/nightly").contenders()) == 3)
        leader = workers.pop(next_reporter())
        leader.kill()
        leader.wait()
        client.delete(f"/{client.children('/')[-2]}")  # The next night comes.
        assert next_reporter() in workers
        share(b"colour=blue")

        for worker in workers.values():
            worker.terminate()
            worker.wait(DEADLINE_S)
        assert client.election("/nightly").contenders() == []
