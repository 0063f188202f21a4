"""While `/` is open, HTTP gives what the client port gives: open znodes without a header, and closed ones never."""

import http.client
import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import trio

from tests.access.callers import HttpResult, in_session
from tests.waiting import DEADLINE_S, wait_until
from zkstore.admin.commands import transfers
from zkstore.client import Watch, connect_blocking
from zkstore.client.client import Client
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl, digest_id
from zkstore.restoring import executor
from zkstore.testing.servers import Server

ALICE = (Acl(ALL, "digest", digest_id(b"alice:secret")),)
GUEST, SUPER = "digest made:up", "digest super:most"


class OpenServer:
    """A server with an HTTP port, a SASL user, and at first no closed znode."""

    def __init__(self, server: Server, data_dir: Path) -> None:
        self.server = server
        self.http_port = urlsplit((data_dir / "owner-link").read_text()).port

    def arrange[T](self, work: Callable[[Client], Awaitable[T]]) -> T:
        return in_session(int(self.server.address.rpartition(":")[2]), work, ["super:most"])

    def ask(
        self, path: str, method: str = "GET", body: bytes | None = None, who: str = "", more: Mapping[str, str] = {}
    ) -> HttpResult:
        with closing(http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=DEADLINE_S)) as connection:
            connection.request(method, path, body, {**more, **({"Authorization": who} if who else {})})
            response = connection.getresponse()
            return HttpResult(response.status, response.read())

    def data(self, path: str) -> bytes | None:
        return self.arrange(lambda client: client.get(path))[0]

    def close_app(self) -> None:
        self.arrange(lambda client: client.set_acl("/app", ALICE))

    def snapshot(self) -> bytes:
        response = self.ask("/commands/snapshot", who=SUPER)
        assert response.status == 200
        return response.body

    def transfers(self, who: str, snapshot: bytes) -> list[int]:
        return [
            self.ask("/commands/snapshot", who=who).status,
            self.ask("/commands/restore", "POST", snapshot, who).status,
            self.ask("/commands/shed_connections", "POST", b'{"percentage": 0}', who).status,
        ]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[OpenServer, bytes]]:
    """The server, and a snapshot with the open znode /app."""
    data_dir = tmp_path_factory.mktemp("data")
    users = {"super_digest": digest_id(b"super:most"), "sasl_passwords": "bob=builder"}
    with Server(data_dir, admin_port=0, admin_command_interval_ms=0, admin_znodes_need_login=False, **users) as server:
        found = OpenServer(server, data_dir)
        found.arrange(lambda client: client.create("/app", b"old"))
        yield found, found.snapshot()


@pytest.fixture
def old(running: tuple[OpenServer, bytes]) -> bytes:
    return running[1]


@pytest.fixture
def server(running: tuple[OpenServer, bytes], old: bytes) -> OpenServer:
    assert running[0].ask("/commands/restore", "POST", old, SUPER).status == 200
    running[0].arrange(lambda client: client.set("/app", b"new"))
    return running[0]


# --- the whole tree -------------------------------------------------------------------------------


def test_where_every_znode_is_open_apaches_calls_go_on(server: OpenServer, old: bytes) -> None:
    assert server.transfers("", old) == [401] * 3
    assert server.transfers(GUEST, old) == [200] * 3
    assert server.data("/app") == b"old"


@pytest.mark.parametrize("who", [GUEST, "Basic bWFkZTp1cA==", "ip", "sasl bob:builder"])
def test_a_closed_znode_is_neither_downloaded_nor_overwritten(server: OpenServer, old: bytes, who: str) -> None:
    server.close_app()
    assert server.transfers(who, old) == [403] * 3
    assert server.data("/app") == b"new"
    assert "some znodes are closed to you" in json.loads(server.ask("/commands/snap", who=who).body)["advice"]


def test_a_snapshot_shows_no_digests_that_a_client_would_not_get(server: OpenServer) -> None:
    server.arrange(lambda client: client.set_acl("/app", (*ALICE, Acl(READ, "world", "anyone"))))
    assert server.ask("/commands/snapshot", who=GUEST).status == 403


@pytest.mark.parametrize("others", [OPEN_ACL, ()])
def test_a_place_in_the_acl_of_the_root_opens_no_closed_znode(
    server: OpenServer, old: bytes, others: tuple[Acl, ...]
) -> None:
    server.close_app()
    server.arrange(lambda client: client.set_acl("/", (*others, Acl(ALL, "digest", digest_id(b"made:up")))))
    assert server.transfers(GUEST, old) == [403] * 3
    assert server.data("/app") == b"new"


@pytest.mark.parametrize(
    ("closed", "settings", "warns"),
    [
        (["/app"], {"close_root": True}, True),
        (["/app"], {}, False),
        ([], {"close_root": True}, False),
        (["/app", "/"], {"close_root": True}, False),
        (["/app"], {"close_root": True, "admin_snapshot_enabled": False, "admin_restore_enabled": False}, False),
    ],
)
def test_a_start_warns_if_an_open_root_exposes_closed_znodes(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, closed: list[str], settings: dict[str, Any], warns: bool
) -> None:
    with Server(tmp_path, admin_enabled=False) as first, connect_blocking(first.address) as client:
        client.create("/app")
        client.set_acl("/", OPEN_ACL)  # From now on, closeRoot leaves it alone.
        for path in closed:
            client.set_acl(path, ALICE)
    with Server(tmp_path, admin_port=0, **settings) as second:
        assert OpenServer(second, tmp_path).ask("/livez").status == 200
        wait_until(lambda: OpenServer(second, tmp_path).ask("/readyz").status == 200)
    assert ("but / is open" in caplog.text) == warns


def test_anybody_restores_closed_znodes_into_an_open_tree(server: OpenServer, old: bytes) -> None:
    server.arrange(lambda client: client.create("/app/key", b"secret", acl=ALICE))
    server.close_app()
    backup = server.snapshot()
    assert server.ask("/commands/restore", "POST", old, SUPER).status == 200
    server.arrange(lambda client: client.delete("/app"))
    assert server.ask("/commands/restore", "POST", backup, "ip").status == 200
    assert server.data("/app/key") == b"secret"
    assert tuple(server.arrange(lambda client: client.get_acl("/app"))[0]) == ALICE


@pytest.mark.parametrize("is_closed_in_the_file", [True, False])
def test_a_znode_that_is_closed_during_a_snapshot_stays_closed(
    server: OpenServer, monkeypatch: pytest.MonkeyPatch, is_closed_in_the_file: bool
) -> None:
    export = transfers._export

    async def export_in_a_race(*arguments: Any) -> Mapping[str, str]:
        first, last = (ALICE, OPEN_ACL) if is_closed_in_the_file else (OPEN_ACL, ALICE)
        await trio.to_thread.run_sync(server.arrange, lambda client: client.set_acl("/app", first))
        made = await export(*arguments)
        await trio.to_thread.run_sync(server.arrange, lambda client: client.set_acl("/app", last))
        return made

    monkeypatch.setattr(transfers, "_export", export_in_a_race)
    assert server.ask("/commands/snapshot", who=GUEST).status == 403


def test_a_znode_that_is_closed_during_a_restore_keeps_its_data(
    server: OpenServer, old: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    carry_out = executor.execute

    async def carry_out_in_a_race(*arguments: Any, **options: Any) -> list[str]:
        await trio.to_thread.run_sync(server.close_app)
        return await carry_out(*arguments, **options)

    monkeypatch.setattr(executor, "execute", carry_out_in_a_race)
    assert server.ask("/commands/restore", "POST", old, GUEST).status == 403
    assert server.data("/app") == b"new"


# --- scripts and foreign pages --------------------------------------------------------------------


def test_a_script_needs_no_header_and_its_writes_share_one_session(server: OpenServer) -> None:
    path = "/api/v1/storage/app/script"
    assert server.ask(path, "POST", b"1").status == 201
    sessions = server.server.run(lambda service: set(service.replica.tree.sessions))
    assert [server.ask(path, "PUT", b"2").status, server.ask(path).body] == [200, b"2"]
    assert server.ask(path, "DELETE").status == 204
    assert server.server.run(lambda service: set(service.replica.tree.sessions)) <= sessions


def test_the_header_opens_a_znode_to_the_user_that_its_acl_names(server: OpenServer) -> None:
    server.close_app()
    for who, status in (("", 403), (GUEST, 403), ("digest alice:secret", 200)):
        assert server.ask("/api/v1/storage/app", who=who).status == status
        assert server.ask("/api/v1/storage/app", "PUT", b"hers", who).status == status


REBOUND = {"Origin": "http://evil.example:8080", "X-Zkstore-Page": "1"}


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"User-Agent": "Mozilla/5.0"}, 403),
        ({**REBOUND, "Host": "evil.example:8080"}, 421),
        (REBOUND, 421),  # through a proxy that replaces Host
        ({**REBOUND, "Host": "evil.example:8080", "Via": "1.1 proxy", "Authorization": GUEST}, 421),
    ],
)
def test_a_foreign_page_changes_nothing(server: OpenServer, old: bytes, headers: dict[str, str], status: int) -> None:
    assert server.ask("/api/v1/storage/app/evil", "POST", b"", more=headers).status == status
    assert server.ask("/api/create", "POST", b'{"path": "/app/evil", "data": ""}', more=headers).status == status
    assert server.ask("/commands/stat_reset", more=headers).status == status
    assert server.ask("/commands/restore", "POST", old, GUEST, headers).status == status
    assert (server.data("/app"), server.arrange(lambda client: client.children("/app"))) == (b"new", [])


def test_a_real_password_writes_under_any_name(server: OpenServer) -> None:
    server.close_app()
    assert server.ask("/api/v1/storage/app", "PUT", b"hers", "digest alice:secret", REBOUND).status == 200


# --- names and counts -----------------------------------------------------------------------------


def test_a_search_counts_only_what_the_caller_can_find(server: OpenServer) -> None:
    async def fill(client: Client) -> None:
        transaction = client.transaction()
        for number in range(10_000):
            transaction.create(f"/app/q{number}")
        await transaction.commit()

    def search(path: str, who: str = "") -> list[int]:
        lines = server.ask(f"/api/search?text=none&path={path}", who=who).body.splitlines()
        return [json.loads(line)["looked_at"] for line in lines]

    server.close_app()
    before = search("/")
    server.arrange(fill)
    assert search("/") == before == [5]
    assert server.ask("/api/search?text=q&path=/app").status == 403
    assert search("/app", "digest alice:secret")[-1] == 10_001


@pytest.mark.parametrize("path", ["/commands/dump", "/commands/wchc", "/commands/wchp", "/api/sessions"])
def test_lists_of_ephemerals_and_watches_name_nothing_below_a_closed_znode(server: OpenServer, path: str) -> None:
    async def lists(client: Client) -> list[bytes]:
        await client.create("/app/open")
        for each in ("/shown", "/app/open/hidden"):
            await client.create(each, ephemeral=True)
            await client.get(each, watch=Watch())
        return [(await trio.to_thread.run_sync(server.ask, path, "GET", None, who)).body for who in callers]

    callers = ("sasl bob:builder" if path == "/api/sessions" else "", SUPER)
    server.close_app()
    first, of_super = server.arrange(lists)
    assert (b"/shown" in first, b"hidden" in first, b"hidden" in of_super) == (True, False, True)
