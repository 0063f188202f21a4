"""The HTTP port is no unseen way around the client port."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import pytest

from tests.access.http_callers import Tab
from tests.waiting import wait_until
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.model.acl import ALL, OPEN_ACL, Acl, digest_id
from zkstore.replica.login_failures import digest_ids
from zkstore.server.access.http_exposure import exposes_znodes
from zkstore.server.config.config import Config
from zkstore.server.view import ServerView
from zkstore.testing.servers import Ensemble, Server

_VIEWS: Final = "znode data children search recipe recipes reach moment versions txns changes gone plan export"
READS: Final = (
    "/api/v1/storage/shop",
    "/api/v1/storage/missing",
    "/api/v1/storage/?children=true",
    "/commands/snapshot",
    *(f"/api/{name}?path=/shop" for name in _VIEWS.split()),
)


@pytest.mark.parametrize(
    ("settings", "required_schemes", "address", "is_exposed"),
    [
        ({}, "", "0.0.0.0", True),
        ({}, "", "192.0.2.1", True),
        ({}, "", "::1", False),
        ({}, "sasl x509", "::", False),
        ({}, "sasl digest", "::", True),
        ({}, "ip", "::", True),
        ({"client_port": None}, "", "::", False),
        ({"admin_needs_client_auth": True, "admin_port_unification": True}, "", "::", True),
        ({"admin_needs_client_auth": True, "admin_force_https": True}, "", "::", False),
        ({"admin_znodes_need_login": False}, "", "::", False),
    ],
)
def test_only_a_port_that_admits_strangers_unasked_counts_as_exposed(
    settings: dict[str, Any], required_schemes: str, address: str, is_exposed: bool
) -> None:
    config = Config(data_dir=Path("data"), **settings)
    assert exposes_znodes(config, set(required_schemes.split()), [address]) == is_exposed


@pytest.mark.parametrize("settings", [{}, {"admin_znodes_need_login": True}])
def test_the_log_and_status_name_the_setting_until_it_is_set(
    tmp_path: Path, settings: dict[str, Any], caplog: pytest.LogCaptureFixture, capfd: pytest.CaptureFixture[str]
) -> None:
    with Server(tmp_path, admin_host="0.0.0.0", admin_port=0, **settings) as server:
        assert zkstore(["status", server.address]) == 0
    for text in (caplog.text, capfd.readouterr().out):
        assert ("zkstore.adminZnodesNeedLogin=true" in text) == (not settings)


@pytest.mark.parametrize("stranger", ["", "digest made:up", "ip"])
def test_the_setting_takes_only_znodes_and_only_from_strangers(tmp_path: Path, stranger: str) -> None:
    with (
        Server(tmp_path, admin_port=0, admin_znodes_need_login=True) as server,
        connect_blocking(server.address) as client,
        Tab(tmp_path, stranger) as tab,
    ):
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
        for known in ("digest ann:known", f"Bearer {(tmp_path / 'owner-token').read_text().strip()}"):
            tab.headers["Authorization"] = known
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
            for path in ("/", "/livez", "/metrics", "/api/about", "/api/overview", "/api/server", "/api/sessions"):
                assert owner.ask(path).status == 200, path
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
