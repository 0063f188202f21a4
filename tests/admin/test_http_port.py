"""The admin HTTP port, which opens before recovery starts."""

import logging
import re
import shutil
import threading
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.authority import Authority
from tests.waiting import DEADLINE_S
from zkstore.admin import http_port
from zkstore.errors import ConfigError
from zkstore.net.listeners import listen
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.server.config.value_parsers import host_names
from zkstore.server.host import boot
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.trio, pytest.mark.localhost]


def config(directory: Path, **settings: Any) -> Config:
    [port] = free_ports(1)
    return Config(data_dir=directory, client_host="127.0.0.1", client_port=0, **{"admin_port": port, **settings})


needs_curl = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")


async def curl(*arguments: str) -> str:
    """Run curl. The last line of the result is the HTTP status."""
    status = ("--silent", "--max-time", "60", "--write-out", "%{http_code}")
    done = await trio.run_process(["curl", *status, *arguments], capture_stdout=True, check=False)
    return done.stdout.decode()


@needs_curl
async def test_probes_are_answered_while_the_data_is_recovered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    told, goes_on, open_store = config(tmp_path), threading.Event(), boot.open_store

    def hold(*arguments: Any) -> Any:
        assert goes_on.wait(DEADLINE_S)
        return open_store(*arguments)

    monkeypatch.setattr(boot, "open_store", hold)
    at = f"http://localhost:{told.admin_port}"
    async with http_port.opened(told) as tell_of, trio.open_nursery() as nursery:
        recovered = trio.Event()

        async def start() -> None:
            async with open_service(told) as service, trio.open_nursery() as living:
                await living.start(service.run)
                tell_of(service)
                recovered.set()

        nursery.start_soon(start)
        assert await curl(f"{at}/livez") == "ok\n200"
        assert await curl(f"{at}/readyz") == "the server is still recovering its data\n503"
        assert (await curl(f"{at}/ready")).endswith('"hasLeader": false}, "status": "fail"}\n503')
        assert "not currently serving requests" in await curl(f"{at}/commands/ruok")
        for name in ("ruok", "stat", "mntr", "isro", "leader", "top", "warnings", "snapshot"):
            assert (await curl(f"{at}/commands/{name}")).endswith("503"), name
        for asked in ("znode?path=/app", "v1/storage/app"):
            assert (await curl(f"{at}/api/{asked}")).endswith(
                "the server is still recovering its data; try again soon\n503"
            )
        assert (await curl("--data", "new", f"{at}/api/set")).endswith("503")
        goes_on.set()
        await recovered.wait()
        assert await curl(f"{at}/readyz") == "ok\n200"
        assert (await curl(f"{at}/commands/ruok")).endswith("200")
        assert '"role": "standalone"' in await curl(f"{at}/ready")
        nursery.cancel_scope.cancel()


async def test_a_port_that_is_taken_is_one_line_in_the_log(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    [other] = listen("127.0.0.1", 0, None)
    with other.socket:
        async with http_port.opened(config(tmp_path, admin_port=other.address[1])):
            pass
    [line] = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
    assert "(Address already in use); choose another admin.serverPort" in line


@needs_curl
async def test_an_ephemeral_port_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    async with http_port.opened(config(tmp_path, admin_port=0)):
        [address] = re.findall(r"answering over HTTP at (127\.0\.0\.1:\d+)", caplog.text)
        assert await curl(f"http://{address}/livez") == "ok\n200"


@needs_curl
async def test_https_uses_the_certificate_for_clients(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"need ssl\.keyStore\.location"):
        async with http_port.opened(config(tmp_path, admin_force_https=True)):
            pass
    authority = Authority(tmp_path / "authority")
    told = config(tmp_path, admin_force_https=True, tls_certificate_file=authority.server_file)
    async with http_port.opened(told):
        trusted = ("--cacert", str(authority.ca_file))
        assert await curl(*trusted, f"https://localhost:{told.admin_port}/livez") == "ok\n200"


@needs_curl
async def test_it_accepts_every_host_name_of_this_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n127.0.1.1\tVM.example.com vm  # full name\n10.0.0.7 other.example.com\n\n")
    monkeypatch.setattr(http_port, "_HOSTS", hosts)
    told = config(tmp_path / "data")
    at = f"http://127.0.0.1:{told.admin_port}/commands"
    async with http_port.opened(replace(told, admin_names=host_names("https://ZK.example.org/, zk"))):
        for name in ("vm.example.com:8080", "zk.example.org", "zk:8443"):
            assert (await curl("-H", f"Host: {name}", at)).endswith("200")
        assert await curl("-H", "Host: other.example.com", at.replace("commands", "livez")) == "ok\n200"
        assert (await curl("-H", "Host: other.example.com", at)).endswith("421")
    monkeypatch.setattr(http_port, "_HOSTS", tmp_path / "none")
    assert "vm.example.com" not in http_port.names(told)
