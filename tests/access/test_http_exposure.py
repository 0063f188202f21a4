"""The HTTP port is no unseen way around the client port."""

import http.client
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import pytest

from tests.access.http_callers import Tab
from tests.access.proxies import NAME, running
from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import connect_blocking
from zkstore.model.acl import ALL, OPEN_ACL, Acl, digest_id
from zkstore.replica.login_failures import digest_ids
from zkstore.server.view import ServerView
from zkstore.testing.servers import Ensemble, Server

_VIEWS: Final = "znode data children search recipe recipes largest reach moment versions txns changes gone plan export"
READS: Final = (
    "/api/v1/storage/shop",
    "/api/v1/storage/missing",
    "/api/v1/storage/?children=true",
    "/commands/snapshot",
    *(f"/api/{name}?path=/shop" for name in _VIEWS.split()),
)


PROXIED: Final = {"X-Forwarded-For": "192.0.2.7"}


@pytest.mark.parametrize("proxy", ["nginx", "haproxy", "haproxy-tcp", "caddy-of-the-manual"])
@pytest.mark.parametrize(("settings", "status"), [({}, 403), ({"admin_znodes_need_login": False}, 200)])
@pytest.mark.interop
def test_a_proxy_on_this_machine_counts_as_remote(
    tmp_path: Path, proxy: str, settings: dict[str, Any], status: int
) -> None:
    data_dir = tmp_path / "data"
    with (
        Server(data_dir, admin_port=0, admin_names=NAME, **settings),
        running(proxy, tmp_path / "proxy", urlsplit((data_dir / "owner-link").read_text()).port) as port,
        closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection,
    ):
        connection.request("GET", "/api/v1/storage/zookeeper", headers={"Host": f"{NAME}:{port}"})
        with connection.getresponse() as response:
            assert response.status == status


def test_a_remote_user_gets_znodes_for_as_long_as_some_acl_names_it(tmp_path: Path) -> None:
    with (
        Server(tmp_path, admin_port=0) as server,
        connect_blocking(server.address) as client,
        Tab(tmp_path, "digest ann:known") as script,
        Tab(tmp_path) as browser,
    ):
        client.create("/shop", b"kept")
        for path in ("/first", "/second"):
            client.create(path, acl=[Acl(ALL, "digest", digest_id(b"ann:known"))])
        script.headers |= PROXIED
        browser.headers |= PROXIED
        assert browser.log_in("digest", "ann", "wrong").status == 403
        assert browser.log_in("digest", "ann", "known").status == 200
        for path, status in (("/first", 200), ("/second", 403)):
            client.delete(path)
            assert [tab.ask("/api/v1/storage/shop").status for tab in (script, browser)] == [status] * 2


@pytest.mark.thorough
def test_other_members_show_paths_to_a_browser_on_this_machine_but_not_to_a_stranger() -> None:
    with Ensemble(3, admin_port=0) as ensemble, ExitStack() as stack:
        tabs = [stack.enter_context(Tab(ensemble[number].data_dir)) for number in (1, 2, 3)]
        assert [tab.ask("/livez").status for tab in tabs] == [200] * 3
        for headers, shows_paths in (({}, True), (PROXIED, False)):
            tabs[0].headers |= headers
            servers = json.loads(tabs[0].ask("/commands/top?servers=all&is_stranger=false").body)["servers"]
            assert [each["shows_paths"] for each in servers] == [shows_paths] * 3


@pytest.mark.parametrize(("settings", "headers"), [({"admin_znodes_need_login": True}, {}), ({}, PROXIED)])
@pytest.mark.parametrize("stranger", ["", "digest made:up", "ip"])
def test_only_znodes_need_a_login(
    tmp_path: Path, stranger: str, settings: dict[str, Any], headers: dict[str, str]
) -> None:
    with (
        Server(tmp_path, admin_port=0, **settings) as server,
        connect_blocking(server.address) as client,
        Tab(tmp_path, stranger) as tab,
    ):
        tab.headers |= headers
        client.create("/shop", b"kept", ephemeral=True)
        client.set_acl("/", (*OPEN_ACL, Acl(ALL, "digest", digest_id(b"ann:known"))))
        for path in (*READS, "/api/live?id=1"):
            assert tab.ask(path).status in (401, 403), path
        for method in ("POST", "PUT", "DELETE"):
            assert tab.ask("/api/v1/storage/shop", method).status == 403
        assert tab.ask("/commands/restore", "POST").status in (401, 403)
        commands = [f"/commands/{name}" for name in ("ruok", "monitor", "stats", "dump", "top", "health")]
        for path in ("/", "/livez", "/readyz", "/metrics", *commands):
            response = tab.ask(path)
            assert response.status == 200 and b"shop" not in response.body, path
        token = (tmp_path / "owner-token").read_text().strip()
        for known in ({**headers, "Authorization": "digest ann:known"}, {"Authorization": f"Bearer {token}"}):
            tab.headers = known
            assert tab.ask("/api/v1/storage/shop").body == b"kept"


@pytest.mark.thorough
@pytest.mark.parametrize("is_read_only", [False, True])
def test_a_server_without_a_leader_shows_its_state_and_znodes_only_in_read_only_mode(is_read_only: bool) -> None:
    with Ensemble(3, admin_port=0, read_only_mode=is_read_only, local_sessions=is_read_only) as ensemble:
        last = ensemble[3]
        with connect_blocking(last.address) as client:
            client.create("/shop", b"kept")
        ensemble[1].stop()
        ensemble[2].stop()
        wait_until(lambda: last.mode == "looking" and last.is_serving == is_read_only)
        with Tab(last.data_dir, f"Bearer {(last.data_dir / 'owner-token').read_text().strip()}") as owner:
            for path in ("/", "/livez", "/metrics", "/api/about", "/api/overview", "/api/server"):
                assert owner.ask(path).status == 200, path
            assert owner.ask("/api/sessions").status == (200 if is_read_only else 503)
            if is_read_only:
                assert owner.ask("/api/v1/storage/shop").body == b"kept"
            else:
                assert {path: owner.ask(path).status for path in READS} == dict.fromkeys(READS, 503)
                assert b"shop" not in owner.ask("/").body


@pytest.mark.thorough
def test_a_read_waits_for_a_leader_that_is_expected(monkeypatch: pytest.MonkeyPatch) -> None:
    with Ensemble(3, admin_port=0) as ensemble, Tab(ensemble[3].data_dir) as tab, ThreadPoolExecutor() as threads:
        last = ensemble[3]
        with connect_blocking(last.address) as client:
            client.create("/shop", b"kept")
        ensemble[1].stop()
        ensemble[2].stop()
        wait_until(lambda: not last.is_serving)
        is_held = threading.Event()

        def expects_leader_without_limit(view: ServerView) -> bool:
            is_held.set()
            return not view.is_serving()

        monkeypatch.setattr(ServerView, "expects_leader", expects_leader_without_limit)
        assert tab.ask("/api/server").status != 503 and not is_held.is_set()
        read = threads.submit(tab.ask, "/api/v1/storage/shop")
        wait_until(is_held.is_set)
        ensemble[1].start()
        assert read.result().body == b"kept"


def test_a_login_is_compared_with_a_shared_acl_only_once(tmp_path: Path) -> None:
    users = {digest_id(b"ann:one"), digest_id(b"bob:two")}
    with Server(tmp_path) as server, connect_blocking(server.address) as client:
        for user in [*users] * 10:
            client.create("/job-", acl=[Acl(ALL, "digest", user)], sequential=True)
        compared = server.run(lambda service: list(service.view.distinct_acls()))
    assert digest_ids(compared, None) == users
    assert len(compared) == len(set(compared))
