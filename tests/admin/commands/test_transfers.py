"""The commands for snapshot, restore and shedding connections, on a server with real files."""

import json
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import trio
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl
from trio.testing import MockClock

from tests.admin.recorded_server import RecordedServer
from tests.admin.route_calls import ask
from tests.offline.backup.trees import loaded
from tests.offline.tree_content import TreeContent
from tests.waiting import DEADLINE_S
from zkstore.admin.commands.transfers import RateLimit, RestoreCommand
from zkstore.model import record
from zkstore.model.acl import digest_id
from zkstore.model.stat import Stat
from zkstore.model.tree import Tree
from zkstore.net.http.messages import Request
from zkstore.offline.apache import snapshot_writer
from zkstore.server.config.config import Config
from zkstore.server.http_rights import HttpRights
from zkstore.storage.log_metadata import Epochs
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.server import Server

CLOSED = [make_digest_acl("u", "p", all=True)]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    [port] = free_ports(1)
    with Server(admin_port=port, admin_command_interval_ms=0, super_digest=digest_id(b"super:most")) as running:
        running.admin_port = port  # type: ignore[attr-defined]
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[KazooClient]:
    client = KazooClient(server.address)
    client.start(DEADLINE_S)
    yield client
    client.stop()
    client.close()


def http(server: Server, path: str, body: bytes | None = None) -> tuple[int, dict[str, str], bytes]:
    at = f"http://127.0.0.1:{server.admin_port}/commands/{path}"  # type: ignore[attr-defined]
    request = urllib.request.Request(at, data=body, headers={"Authorization": "digest super:most"})
    try:
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
            return response.status, dict(response.headers), response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, dict(error.headers), error.read()


def metrics(server: Server) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{server.admin_port}/metrics", timeout=DEADLINE_S) as response:  # type: ignore[attr-defined]
        return response.read().decode()


def test_a_snapshot_brings_back_what_was_there(server: Server, client: KazooClient) -> None:
    client.create("/a/b", b"before", makepath=True)
    client.create("/a/closed", b"secret", acl=CLOSED)
    client.create("/lock", ephemeral=True)
    status, headers, snapshot = http(server, "snapshot")
    assert (status, int(headers["snapshot_size"])) == (200, len(snapshot))
    assert int(headers["last_zxid"], 16) == client.last_zxid

    client.set("/a/b", b"after")
    client.set_acls("/a/b", CLOSED)
    client.delete("/a/closed")
    client.create("/new/below", makepath=True)
    client.create("/new/lock", ephemeral=True)
    status, _, response = http(server, "restore", snapshot)
    assert status == 200, response
    client.sync("/")
    assert client.get("/a/b")[0] == b"before"
    assert sorted(client.get_children("/")) == ["a", "lock", "new", "zookeeper"]
    assert client.get_children("/new") == ["lock"]
    assert json.loads(response)["warnings"] == ["live ephemerals stay, and so do the znodes above them: /new/lock"]
    client.add_auth("digest", "u:p")
    assert client.get("/a/closed")[0] == b"secret"
    assert json.loads(response)["last_zxid"] <= client.last_zxid


def test_a_snapshot_takes_an_empty_or_unclear_flag_for_false(server: Server) -> None:
    status, _, response = http(server, "snapshot?streaming=&allow_stale=None")
    assert (status, json.loads(response)["error"]) == (200, None)


def test_a_znode_that_has_become_ephemeral_stays_with_its_session(server: Server, client: KazooClient) -> None:
    client.create("/leader", b"elected")
    _, _, snapshot = http(server, "snapshot")
    client.delete("/leader")
    client.create("/leader", b"mine", ephemeral=True)
    status, _, response = http(server, "restore", snapshot)
    assert (status, json.loads(response)["warnings"]) == (200, ["/leader: a live ephemeral has its name"])
    data, stat = client.get("/leader")
    assert (data, stat.ephemeralOwner) == (b"mine", client.client_id[0])


def test_a_dry_run_shows_who_would_gain_access_and_writes_nothing(server: Server, client: KazooClient) -> None:
    client.create("/once-open")
    _, _, snapshot = http(server, "snapshot")
    client.set_acls("/once-open", CLOSED)
    response = json.loads(http(server, "restore?dry_run=true", snapshot)[2])
    assert response["writes"] == 1
    assert response["preview"]["access"] == ["world:anyone gains all permissions on /once-open"]
    client.add_auth("digest", "u:p")
    assert client.get_acls("/once-open")[0] == CLOSED


def test_new_sequential_names_come_after_those_of_a_snapshot(server: Server, client: KazooClient) -> None:
    client.create("/queue")
    names = [client.create("/queue/n-", sequence=True) for _ in range(5)]
    client.delete(names[0])
    _, _, snapshot = http(server, "snapshot")
    client.delete("/queue", recursive=True)
    assert http(server, "restore", snapshot)[0] == 200
    client.sync("/queue")
    assert client.create("/queue/n-", sequence=True) == "/queue/n-0000000005"


def test_an_invalid_snapshot_changes_nothing(server: Server) -> None:
    status, _, response = http(server, "restore", b"junk")
    assert (status, "the file is truncated" in json.loads(response)["error"]) == (400, True)


@pytest.mark.parametrize(
    ("path", "data", "status", "words"),
    [
        (b"/large", bytes(1_500_000), 413, "the write to /large takes 1,500,071 bytes"),
        (b"/\xff", b"", 400, "is no path of a znode"),
    ],
    ids=["too large", "bad path"],
)
def test_a_snapshot_that_cannot_be_written_is_refused_before_its_first_write(
    server: Server, client: KazooClient, tmp_path: Path, path: bytes, data: bytes, status: int, words: str
) -> None:
    client.ensure_path("/stays")
    records = {**Tree.new().records, path: record.make(data, Stat(1, 1, 0, 0, 0, 0, 0, 0, len(data), 0, 1))}
    snapshot_writer.write(TreeContent(loaded(records, {}, 7)), Epochs(0, 0), tmp_path / "out", lambda _: None)
    answered, _, response = http(server, "restore", (tmp_path / "out/version-2/snapshot.7").read_bytes())
    assert (answered, words in json.loads(response)["error"]) == (status, True)
    assert client.exists("/stays")


def test_connections_can_be_shed(server: Server, client: KazooClient) -> None:
    status, _, response = http(server, "shed_connections", b'{"percentage": 100}')
    assert (status, json.loads(response)) == (
        200,
        {"connections_shed": 1, "percentage_requested": 100, "command": "shed_connections", "error": None},
    )
    for wrong in (b"", b"[]", b"{}", b'{"percentage": 101}', b'{"percentage": "1"}', b"[" * 4_000):
        assert http(server, "shed", wrong)[0] == 400


def test_transfers_need_permission_and_are_rate_limited() -> None:
    assert ask(RecordedServer(), "/snapshot").status == 401
    assert ask(RecordedServer(), "/restore", "POST").status == 401
    off = RecordedServer(settings=Config(admin_snapshot_enabled=False, admin_restore_enabled=False))
    assert ask(off, "/snap", authorization="ip").status == 503
    assert ask(off, "/rest", "POST", authorization="ip").status == 503


@pytest.mark.trio
async def test_a_rate_limited_restore_is_reported_as_not_done(tmp_path: Path) -> None:
    async def junk() -> AsyncIterator[bytes]:
        yield b"junk"

    view = RecordedServer(settings=Config(data_dir=tmp_path))
    restoring, request = RestoreCommand(view), Request("POST", "/restore", {}, {}, junk(), "127.0.0.1")
    responses = [await restoring.handle(request, HttpRights(view, request)) for _ in range(2)]
    assert [each.status for each in responses] == [400, 429]
    told = responses[1].content
    assert isinstance(told, Iterator)
    assert "not done" in json.loads(b"".join(told))["error"]


def test_what_was_refused_or_failed_is_counted(server: Server) -> None:
    before = server.run(lambda service: service.view.transfers["restore_error_count"])
    assert http(server, "restore", b"junk")[0] == 400
    assert server.run(lambda service: service.view.transfers["restore_error_count"]) == before + 1
    assert f"\nrestore_error_count {before + 1}.0\n" in metrics(server)


@pytest.mark.trio
async def test_a_command_is_allowed_once_per_interval(autojump_clock: MockClock) -> None:
    limit = RateLimit(300_000)
    assert limit.allows()
    await trio.sleep(299)
    assert not limit.allows()
    await trio.sleep(1)
    assert limit.allows()
    free = RateLimit(0)
    assert free.allows()
    assert free.allows()
