"""Who may run the commands that transfer the tree or steer the server."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from tests.admin.route_calls import HttpResult, ask_in_trio
from tests.offline.backup.trees import loaded
from tests.offline.tree_content import TreeContent
from tests.web.in_process import LiveWebUi, live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.admin.commands.routes import routes
from zkstore.client import Client
from zkstore.errors import NoAuthError
from zkstore.model.acl import ALL, READ_ACL, Acl, Identity, digest_id
from zkstore.model.tree import Tree
from zkstore.net.http.messages import Request
from zkstore.offline.apache import snapshot_writer
from zkstore.restoring import executor
from zkstore.server import http_logins
from zkstore.server.commands import limiting, moves, scrub
from zkstore.server.reports.ensemble_reports import rights_of
from zkstore.storage.log_metadata import Epochs

pytestmark = pytest.mark.trio


@pytest.fixture
async def live(tmp_path: Path) -> AsyncIterator[LiveWebUi]:
    """A server whose admin is alice, and which has a znode that is closed to her."""
    async with live_web_ui(tmp_path / "data", super_digest=digest_id(b"super:pw"), close_root=True) as running:
        await running.client.add_auth("digest", b"super:pw")
        await running.client.create("/bobs", acl=[Acl(ALL, "digest", digest_id(b"bob:pw"))])
        await running.client.set_acl("/", ALICE_AND_OPS)
        yield running


async def ask_as(user: str, live: LiveWebUi, target: str, method: str = "GET", body: bytes = b"") -> HttpResult:
    return await ask_in_trio(live.view, target, method, body=body, authorization=f"digest {user}:pw")


@pytest.mark.parametrize("command", ["/connections", "/health", "/top"])
async def test_a_command_from_another_machine_needs_all_permissions_on_the_root(live: LiveWebUi, command: str) -> None:
    for user, status in (("ops", 403), ("alice", 200)):
        result = await ask_in_trio(live.view, command, address="10.0.0.7", authorization=f"digest {user}:pw")
        assert result.status == status


async def test_shedding_connections_needs_all_permissions_on_the_root(live: LiveWebUi) -> None:
    for user, status in (("bob", 403), ("ops", 403), ("alice", 200)):
        assert (await ask_as(user, live, "/shed", "POST", b'{"percentage": 0}')).status == status


async def test_reading_every_znode_is_not_enough_for_a_snapshot(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.set_acl("/", READ_ACL)
        assert (await ask_as("bob", live, "/snapshot")).status == 403


async def test_an_admin_gets_a_snapshot_with_the_znodes_of_others_once_per_interval(live: LiveWebUi) -> None:
    kept = list(routes(live.view))  # The routes hold the rate limit.
    first, second = [
        await ask_in_trio(live.view, "/commands/snapshot", source=lambda _: kept, authorization="digest alice:pw")
        for _ in range(2)
    ]
    assert (first.status, second.status) == (200, 429)
    assert b"/bobs" in first.content


async def test_an_admin_learns_which_write_of_a_restore_the_leader_has_refused(
    live: LiveWebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Behind an observer, Apache's leader decides who is super.
    monkeypatch.setattr(executor, "execute", AsyncMock(side_effect=NoAuthError("/bobs")))
    empty = TreeContent(loaded(dict(Tree.new().records), {}, 7))
    snapshot_writer.write(empty, Epochs(0, 0), tmp_path / "out", lambda _: None)
    refused = await ask_as("alice", live, "/restore", "POST", (tmp_path / "out/version-2/snapshot.7").read_bytes())
    assert "/bobs" in refused.fields["error"]


async def test_not_even_an_admin_runs_the_commands_of_super(live: LiveWebUi) -> None:
    for command in (*limiting.COMMANDS, *moves.COMMANDS, *scrub.COMMANDS):
        assert (await ask_as("alice", live, f"/{command.name}", command.method, b"{}")).status == 403, command.name
    assert (await ask_as("super", live, "/limits")).status == 200


async def test_a_member_checks_the_caller_of_a_forwarded_order_itself(live: LiveWebUi) -> None:
    admin = rights_of(live.view, "10.0.0.7", [Identity("digest", ALICE[0].id)])
    for name in (limiting.REPORT, *moves.ORDERS):
        with pytest.raises(NoAuthError):
            await live.view.reporters[name](live.view, admin, {"server_id": "2", "share": "0", "close_max": "1"})


async def test_health_writes_a_txn_only_if_super_asks_for_it(live: LiveWebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    facts = live.view.facts
    monkeypatch.setattr(live.view, "facts", lambda: facts()._replace(mode="leader"))
    for user, query, txns in (("alice", "?probe=true", 0), ("super", "", 0), ("super", "?probe=true", 1)):
        before_zxid = live.view.overview().zxid
        assert (await ask_as(user, live, f"/health{query}")).status == 200
        assert live.view.overview().zxid == before_zxid + txns


@pytest.mark.parametrize(("password", "is_logged"), [("pw", False), ("wrong", True)])
async def test_a_refusal_is_logged_as_a_failed_login_only_if_the_login_is_at_fault(
    live: LiveWebUi, monkeypatch: pytest.MonkeyPatch, password: str, is_logged: bool
) -> None:
    report = Mock()
    monkeypatch.setattr(http_logins, "report", report)
    request = Request("GET", "/commands/cons", {}, {"authorization": f"digest bob:{password}"}, Mock(), "10.0.0.7")
    await http_logins.review(live.view, request, 403)
    assert report.called == is_logged


async def test_a_restore_is_refused_if_its_server_has_lagged_behind_the_admins_removal(
    live: LiveWebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def catch_up(client: Client, path: str) -> None:
        await client.set_acl("/", READ_ACL)

    monkeypatch.setattr(Client, "sync", catch_up)
    empty = TreeContent(loaded(dict(Tree.new().records), {}, 7))
    snapshot_writer.write(empty, Epochs(0, 0), tmp_path / "out", lambda _: None)
    refused = await ask_as("alice", live, "/restore", "POST", (tmp_path / "out/version-2/snapshot.7").read_bytes())
    assert refused.status == 403
    assert b"/bobs" in live.view.member.replica.tree.records
