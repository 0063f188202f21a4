"""The manual's program for Node.js, against servers that fail, and the storage API behind the manual's proxies."""

import re
import signal
import subprocess
from contextlib import closing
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
from zkstore.testing.servers import Server

pytestmark = pytest.mark.interop


def http_port(data_dir: Path) -> int:
    return urlsplit((data_dir / "owner-link").read_text()).port


@pytest.mark.heavy
def test_the_program_prints_what_the_page_says(tmp_path: Path) -> None:
    page = manual.page("http").replace(":8080 &\n", ":8080 > printed &\n")
    check = "```sh\nuntil grep -q 9 printed; do sleep 0.1; done; cat printed\n```\n"
    documented.run(f"{page}\n{check}```text\nthreads: 8\nthreads: 9\n```\n", tmp_path)


@pytest.mark.heavy
def test_the_program_goes_on_when_its_server_is_killed(tmp_path: Path) -> None:
    require("node")
    (program,) = re.findall(r"(?s)```js\n(.*?)```", manual.page("http"))
    (tmp_path / "threads.mjs").write_text(program)
    (tmp_path / "web.auth").write_text("digest:web:secret\n")
    printed = tmp_path / "printed"
    settings = {"admin.enableServer": "true", "admin.serverPort": "0"}
    with EnsembleUnderTest(under_test.zkstore(), tmp_path, settings) as ensemble, printed.open("w") as output:
        leader = ensemble.wait_until_serving()
        numbers = [(leader + step) % 3 for step in range(3)]
        urls = [f"http://127.0.0.1:{http_port(ensemble.data_dir(number))}" for number in numbers]
        host, port = ensemble.addresses[numbers[-1]]
        with connect_blocking(f"{host}:{port}") as client:
            client.create("/threads", b"4")

        with subprocess.Popen(["node", "threads.mjs", "web.auth", *urls], cwd=tmp_path, stdout=output) as node:
            try:
                wait_until(lambda: "5" in printed.read_text())
                ensemble.kill(leader, signal.SIGKILL)
                with connect_blocking(f"{host}:{port}") as client:
                    client.retry(lambda: client.set("/threads", b"6"))
                wait_until(lambda: "6" in printed.read_text())
            finally:
                node.kill()
    assert list(dict.fromkeys(printed.read_text().splitlines())) == ["threads: 4", "threads: 5", "threads: 6"]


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
