"""The manual's program for Node.js, against servers that fail, and the storage API behind the manual's proxies."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests import documented
from tests.access.proxies import NAME, running
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from zkstore import manual
from zkstore.client import connect_blocking
from zkstore.model.acl import READ, Acl
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

pytestmark = pytest.mark.interop


def http_port(data_dir: Path) -> int:
    return urlsplit((data_dir / "owner-link").read_text()).port


@pytest.mark.heavy
def test_the_program_prints_what_the_page_says(tmp_path: Path) -> None:
    page = manual.page("http").replace(":8080 &\n", ":8080 > printed &\n")
    check = """```sh
until grep -q db1 printed; do sleep 0.1; done; zkstore put /app/threads 4 > /dev/null 2>&1
until grep -q threads printed; do sleep 0.1; done; cat printed
```
```text
{"/app/db/host":"db1"}
{"/app/db/host":"db1","/app/threads":"4"}
```
"""
    documented.run(f"{page}\n{check}", tmp_path)


def test_the_curl_example_sends_no_write_after_a_failed_read() -> None:
    (write,) = re.findall(r"^curl .*-X PUT.*", manual.page("http"), re.MULTILINE)
    done = subprocess.run(["sh", "-c", f"curl() {{ echo sent; }}; etag=; {write}"], capture_output=True, check=False)
    assert done.returncode and not done.stdout


@contextmanager
def following(folder: Path, urls: list[str]) -> Iterator[tuple[Path, Path]]:
    """Run the manual's program on /app, and yield the files of its output and of its errors."""
    require("node")
    (program,) = re.findall(r"(?s)```js\n(.*?)```", manual.page("http"))
    (folder / "follow.mjs").write_text(program)
    (folder / "web.auth").write_text("digest:web:secret\n")
    printed, errors = folder / "printed", folder / "errors"
    command = ["node", "follow.mjs", "/app", "web.auth", *urls]
    with (
        printed.open("w") as stdout,
        errors.open("w") as stderr,
        subprocess.Popen(command, cwd=folder, stdout=stdout, stderr=stderr) as node,
    ):
        try:
            yield printed, errors
        finally:
            node.kill()


@pytest.mark.heavy
def test_the_program_goes_on_when_its_server_is_killed(tmp_path: Path) -> None:
    settings = {"admin.enableServer": "true", "admin.serverPort": "0"}
    with EnsembleUnderTest(under_test.zkstore(), tmp_path, settings) as ensemble:
        leader = ensemble.wait_until_serving()
        numbers = [(leader + step) % 3 for step in range(3)]
        urls = [f"http://127.0.0.1:{http_port(ensemble.data_dir(number))}" for number in numbers]
        host, port = ensemble.addresses[numbers[-1]]
        with connect_blocking(f"{host}:{port}") as client:
            client.create("/app/threads", b"4", makepath=True)

        with following(tmp_path, urls) as (printed, _):
            wait_until(lambda: "4" in printed.read_text())
            ensemble.kill(leader, signal.SIGKILL)
            with connect_blocking(f"{host}:{port}") as client:
                client.retry(lambda: client.set("/app/threads", b"6"))
            wait_until(lambda: "6" in printed.read_text())
    assert list(dict.fromkeys(printed.read_text().splitlines())) == ['{"/app/threads":"4"}', '{"/app/threads":"6"}']


@pytest.mark.heavy
def test_the_program_keeps_its_values_through_an_error_page_a_403_and_a_404(tmp_path: Path) -> None:
    (nobodys_port,) = free_ports(1)
    with (
        Server(tmp_path / "data", admin_port=0) as server,
        running("nginx-of-the-manual", tmp_path / "proxy", nobodys_port) as proxy_port,
        connect_blocking(server.address) as client,
    ):
        client.create("/app/threads", b"4", makepath=True)
        urls = [f"http://127.0.0.1:{port}" for port in (proxy_port, http_port(server.data_dir))]
        with following(tmp_path, urls) as (printed, errors):
            wait_until(lambda: "4" in printed.read_text())
            assert "Error: 502" in errors.read_text()
            client.create("/app/secret", acl=[Acl(READ, "ip", "192.0.2.7")])
            wait_until(lambda: "Error: 403" in errors.read_text())
            client.transaction().delete("/app/secret").delete("/app/threads").delete("/app").commit()
            wait_until(lambda: "Error: 404" in errors.read_text())
            client.transaction().create("/app").create("/app/threads", b"6").commit()
            wait_until(lambda: "6" in printed.read_text())
    assert printed.read_text().splitlines() == ['{"/app/threads":"4"}', '{"/app/threads":"6"}']


@pytest.mark.parametrize("proxy", ["nginx-of-the-manual", "caddy-of-the-manual", "haproxy-of-the-manual"])
def test_a_wait_passes_through_a_proxy(tmp_path: Path, proxy: str) -> None:
    with (
        Server(tmp_path / "data", admin_port=0, admin_names=NAME, admin_znodes_need_login=False) as server,
        running(proxy, tmp_path / "proxy", http_port(server.data_dir)) as port,
        closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as link,
        connect_blocking(server.address) as client,
    ):

        def send(query: str, tag: str) -> None:
            link.request("GET", f"/api/v1/storage/shop{query}", headers={"Host": NAME, "If-None-Match": tag})

        def reply() -> tuple[int, bytes, str]:
            with link.getresponse() as response:
                return response.status, response.read(), response.headers["ETag"]

        client.create("/shop", b"first")
        send("", '""')
        _, _, tag = reply()
        send("?wait=10ms", tag)
        assert reply() == (304, b"", tag)
        send("?wait=50s", tag)
        wait_until(lambda: server.run(lambda service: service.view.http_waiters))
        client.set("/shop", b"second")
        assert reply()[:2] == (200, b"second")
