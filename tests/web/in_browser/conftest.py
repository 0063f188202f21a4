"""Fixtures, created once per file: a browser, a server with its web UI, and a client."""

import json
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, expect

from tests.waiting import DEADLINE_MS, DEADLINE_S
from tests.web.browsers import WebUiServer, chromium

expect.set_options(timeout=DEADLINE_MS)

DATABASE = {"host": "db1.example", "pool": {"max": 20}, "id": 12345678901234567890}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as found:
        yield found


@pytest.fixture(autouse=True)
def closed_pages(browser: Browser) -> Iterator[None]:
    """Close pages after each test, because an open page keeps querying its server and redrawing."""
    yield
    for context in browser.contexts:
        context.close()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebUiServer]:
    data_dir = tmp_path_factory.mktemp("page") / "data"
    server = WebUiServer(data_dir, "--auth-providers", "sasl", environment={"ZKSTORE_SASL_PASSWORDS": "bob=secret"})
    server.start()
    yield server
    server.close()


@pytest.fixture
def client(server: WebUiServer) -> Iterator[KazooClient]:
    client = KazooClient(server.hosts)
    client.start(DEADLINE_S)
    for name in client.get_children("/"):
        if name not in ("zookeeper", "many"):  # the latter would take minutes
            client.delete(f"/{name}", recursive=True)
    client.create("/app/database", json.dumps(DATABASE).encode(), makepath=True)
    yield client
    client.stop()
    client.close()
