"""The admin commands return the same field names and value types as Apache's."""

import json
import re
import urllib.request
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient

from tests.offline.backup import apache_server
from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.server import Server

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

SERVLETS = "/usr/share/java/servlet-api.jar"
VALUES_DIFFER = {"environment", "system_properties", "initial_configuration", "hash", "monitor"}


@contextmanager
def in_use(hosts: str) -> Iterator[None]:
    """A client with an ephemeral and watches."""
    client = KazooClient(hosts)
    client.start(DEADLINE_S)
    try:
        client.create("/a", ephemeral=True)
        client.get("/a", watch=lambda _: None)
        client.exists("/b", watch=lambda _: None)
        yield
    finally:
        client.stop()
        client.close()


def responses(hosts: str, admin_port: int, among: Collection[str] | None = None) -> dict[str, Any]:
    """Return the response of each command that the server lists, or of those that are `among` these."""

    def get(path: str) -> str:
        asked = urllib.request.Request(f"http://127.0.0.1:{admin_port}/commands{path}", headers={"Authorization": "ip"})
        with urllib.request.urlopen(asked, timeout=DEADLINE_S) as response:
            text: str = response.read().decode()
            return text

    with in_use(hosts):
        names = set(re.findall(r">(\w+)</a>", get(""))) - {"snapshot", "restore", "shed_connections"}
        return {name: json.loads(get(f"/{name}")) for name in sorted(names) if among is None or name in among}


def shape(value: Any) -> Any:
    """Reduce a value to its names and types. A map keyed by ids or paths is represented by one entry."""
    if isinstance(value, dict):
        if all(re.fullmatch(r"[0-9]+|/.*", key) for key in value):
            return {"": shape(list(value.values()))}
        return {key: shape(each) for key, each in value.items()}
    if isinstance(value, list):
        return [shape(max(value, key=lambda each: len(str(each))))] if value else []
    return type(value).__name__


@pytest.fixture
def with_servlets(monkeypatch: pytest.MonkeyPatch) -> None:
    """Debian's own script leaves out a library that the admin server needs."""
    require_apache()
    found = apache_server.reference()
    assert found is not None
    command = [f"{each}:{SERVLETS}" if "zookeeper.jar" in each else each for each in found.command]
    monkeypatch.setattr(apache_server, "reference", lambda: replace(found, command=command))


@pytest.mark.usefixtures("with_servlets")
def test_the_same_names_and_kinds_of_values(tmp_path: Path) -> None:
    [port] = free_ports(1)
    settings = {"admin.enableServer": "true", "admin.serverPort": str(port), "admin.serverAddress": "127.0.0.1"}
    apache = ApacheServer(tmp_path / "apache", settings=settings)
    try:
        apache.start()
        theirs = responses(apache.hosts, port)
    finally:
        apache.kill()
    with Server(admin_port=port) as server:
        ours = responses(server.address, port, among=theirs)
    assert ours.keys() == theirs.keys()
    for name in theirs.keys() - VALUES_DIFFER:
        assert shape(ours[name]) == shape(theirs[name]), name
    assert ours["environment"].keys() >= theirs["environment"].keys()
