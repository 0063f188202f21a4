"""Roles on a running server: over HTTP, in history, and for a mirror that resumes from the log."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.client.recipes.mirror_steps import Dialler
from tests.waiting import until
from tests.web.in_process import LiveWebUi, live_web_ui
from zkstore.client import Acl, Client, connect
from zkstore.errors import NoAuthError
from zkstore.model.acl import ADMIN, ALL, READ, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.net.http.messages import Request
from zkstore.net.http.routes import Routes
from zkstore.net.locality import Locality
from zkstore.server.http_rights import HttpRights

pytestmark = pytest.mark.trio

ROLE = "/zookeeper/roles/shop"
SHOP = (Acl(ALL, "role", "shop"),)
WITHOUT_WEB = (Acl(READ | ADMIN, "digest", digest_id(b"lead:pw")),)
WITH_WEB = (*WITHOUT_WEB, Acl(READ, "digest", digest_id(b"web:pw")))


@asynccontextmanager
async def open_shop(directory: Path, **settings: Any) -> AsyncIterator[tuple[LiveWebUi, Client]]:
    """Yield a server on which the password `web` is in the role `shop`, and a client of super."""
    async with (
        live_web_ui(directory, super_digest=digest_id(b"super:pw"), **settings) as live,
        connect(f"127.0.0.1:{live.port}", auth=[("digest", b"super:pw")]) as root,
    ):
        await root.create("/zookeeper/roles", acl=ROLES_ACL)
        await root.create(ROLE, acl=WITH_WEB)
        await root.create("/shop", b"0", acl=SHOP)
        yield live, root


def request_of_web(path: str, /, locality: Locality = Locality.UNTRUSTED, **query: str) -> Request:
    async def body() -> AsyncIterator[bytes]:
        yield b""

    address = "192.0.2.7" if locality is Locality.UNTRUSTED else "127.0.0.1"
    headers = {"host": "127.0.0.1", "authorization": "digest web:pw"}
    return Request("GET", path, query, headers, body(), address, port=1, locality=locality)


async def respond(live: LiveWebUi, request: Request) -> Any:
    return await Routes(live.web_ui.routes).find(request.method, request.path).handle(request)


@pytest.mark.parametrize("needs_login", [None, True, False])
async def test_a_roles_password_reads_over_http_until_it_is_removed(tmp_path: Path, needs_login: bool | None) -> None:
    async with open_shop(tmp_path, admin_znodes_need_login=needs_login) as (live, root):
        request = request_of_web("/api/znode", path="/shop")
        assert (await respond(live, request)).status == 200
        await root.set_acl(ROLE, WITHOUT_WEB)
        assert (await respond(live, request)).status == 403


async def test_a_role_replaces_a_certificate_for_znodes_and_makes_nobody_local(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with open_shop(tmp_path) as (live, root):
        await root.set_acl("/", (Acl(READ, "world", "anyone"),))
        monkeypatch.setattr(HttpRights, "_lacks_certificate", True)
        rights = HttpRights(live.view, request_of_web("/", Locality.LOCAL))
        assert (rights.may_use_znodes, rights.may_write) == (True, True)
        assert (rights.is_local, rights.is_trusted, rights.may_run_commands) == (False, False, False)
        await root.set_acl(ROLE, WITHOUT_WEB)
        assert not rights.may_use_znodes


async def test_a_role_with_all_rights_on_the_root_is_an_admin(tmp_path: Path) -> None:
    async with open_shop(tmp_path) as (live, root):
        rights = HttpRights(live.view, request_of_web("/"))
        assert not rights.is_admin
        await root.set_acl("/", SHOP)
        assert rights.is_admin
        await root.set_acl(ROLE, WITHOUT_WEB)
        assert not rights.is_admin


async def test_a_request_that_outlasts_the_removal_reads_nothing_newer(tmp_path: Path) -> None:
    async with open_shop(tmp_path) as (live, root):
        reader = live.web_ui.app.reader(request_of_web("/"))
        assert reader.record(reader.trees.current(), b"/shop")
        await root.set_acl(ROLE, WITHOUT_WEB)
        with pytest.raises(NoAuthError):
            reader.record(reader.trees.current(), b"/shop")


async def test_a_leavers_stream_of_changes_ends(tmp_path: Path) -> None:
    async with open_shop(tmp_path, admin_znodes_need_login=False) as (live, root):
        response = await respond(live, request_of_web("/api/live", id="tab"))
        live.web_ui.app.streams["tab"].show({"/shop": None})
        pieces: list[bytes] = []

        async def take(piece: bytes) -> None:
            pieces.append(piece)

        async with trio.open_nursery() as nursery:  # It ends with the stream.
            nursery.start_soon(response.content, take)
            await until(lambda: json.dumps("/shop").encode() in b"".join(pieces))
            await root.set_acl(ROLE, WITHOUT_WEB)
            await root.set("/shop", b"1")
        assert b"".join(pieces).count(b'"/shop"') == 1


async def test_history_uses_todays_roles(tmp_path: Path) -> None:
    async with open_shop(tmp_path, history_enabled=True) as (live, root):
        await root.set_acl(ROLE, WITHOUT_WEB)
        then = (await root.set("/shop", b"before")).mzxid
        await root.set("/shop", b"now")
        async with connect(f"127.0.0.1:{live.port}", auth=[("digest", b"web:pw")]) as web:
            with pytest.raises(NoAuthError):
                await web.history.get_at("/shop", then)
            await root.set_acl(ROLE, WITH_WEB)
            assert (await web.history.get_at("/shop", then))[0] == b"before"


@pytest.mark.parametrize("was_out", [False, True])
async def test_a_mirror_does_not_catch_up_on_the_time_in_which_its_client_was_out(
    tmp_path: Path, was_out: bool
) -> None:
    dialler = Dialler()
    async with open_shop(tmp_path) as (live, root):
        web = connect(f"127.0.0.1:{live.port}", auth=[("digest", b"web:pw")], dial=dialler.dial)
        async with web as client, client.mirror("/shop") as mirror:
            changes = mirror.changes()
            await mirror.sync()
            await dialler.cut()
            await until(lambda: mirror.is_behind)
            await root.set_acl(ROLE, WITHOUT_WEB if was_out else WITH_WEB[1:])
            await root.create("/shop/leaked", b"secret", acl=SHOP)
            await root.delete("/shop/leaked")
            await root.set_acl(ROLE, WITH_WEB)
            await root.set("/shop", b"current")
            dialler.mend()
            await mirror.sync()
        values = [change.znode.data async for change in changes]
    assert values[-1] == b"current"
    assert (b"secret" in values) != was_out
