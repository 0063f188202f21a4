"""Nothing that was closed opens without the user's choice, whichever way it comes back."""

import json

import pytest
import trio

from tests.restoring.records import APP, OPS, znode
from tests.web.in_process import OWNER, live_web_ui
from zkstore.cli import restore, undo
from zkstore.client.new_acls import UNREADABLE
from zkstore.errors import StorageError
from zkstore.model.acl import OPEN_ACL, READ, READ_ACL, WRITE, Acl, redact
from zkstore.restoring import openings, planner
from zkstore.restoring.planner import RecordChange, StepVerb

pytestmark = pytest.mark.trio

WAYS = ["restore", "restore --deleted", "undo --txn", "undo --deleted", "page gone", "page txn", "import", "copy"]


@pytest.fixture
async def live(tmp_path):
    async with live_web_ui(tmp_path / "data") as running:
        await running.client.add_auth("digest", b"ops:pw")
        yield running


def now(live):
    return hex(live.view.overview().zxid)


async def run(live, main, *words):
    server = ["--to", f"127.0.0.1:{live.port}", "--auth", "digest:ops:pw"]
    return await trio.to_thread.run_sync(main, [str(live.view.config().data_dir), *words, *server])


async def deleted_and_closed(live, way, closed):
    """Delete /v2/old and close /v2. Return what brings it back with a choice of ACLs, and tells whether it has."""
    client, browser = live.client, live.browser()
    await browser.order("login", **OWNER)
    for top in ("/staging", "/v2"):
        await client.ensure_path(f"{top}/old")
    before = now(live)
    await client.delete("/v2/old")
    zxid = now(live)
    await client.set_acl("/v2", closed)
    commands = {
        "restore": (restore.main, "--subtree", "/v2/old", "--at", before),
        "restore --deleted": (restore.main, "--subtree", "/v2/old", "--deleted", f"{zxid}..{zxid}"),
        "undo --txn": (undo.main, "--txn", zxid, "--apply"),
        "undo --deleted": (undo.main, "--subtree", "/v2/old", "--deleted", f"{zxid}..{zxid}", "--apply"),
    }

    async def bring_back(choice):
        answers = {f"{choice}_acls": "true"} if choice else {}
        if way in commands:
            return await run(live, *commands[way], *([f"--{choice}-acls"] if choice else [])) == 0
        if way == "import":
            file = json.dumps({"path": "/v2/old", "acl": OPEN_ACL}).encode()
            reply = await browser.upload("import", file, path="/v2/old", **answers)
        elif way == "copy":
            reply = await browser.order("copy", path="/staging/old", target="/v2/old", **answers)
        else:
            which = (
                {"what": "gone", "path": "/v2/old", "at": before} if way == "page gone" else {"what": "txn", "at": zxid}
            )
            shown = await browser.order("preview/take-back", **which, **answers)
            assert bool(shown["openings"]) == (not choice)
            reply = await browser.order("take-back", **which, **answers, mark=shown["mark"])
        return "error" not in reply

    return bring_back


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("choice", ["keep", "old"])
@pytest.mark.parametrize("closed", [OPS, OPS + READ_ACL], ids=["closed", "read-only"])
async def test_a_znode_whose_parent_was_closed_since_waits_for_a_choice(live, way, choice, closed):
    bring_back = await deleted_and_closed(live, way, closed)
    assert not await bring_back(None)
    assert await live.client.children("/v2") == []
    assert await bring_back(choice)
    assert (live.stored_acl("/v2"), live.stored_acl("/v2/old")) == (closed, closed if choice == "keep" else OPEN_ACL)


async def test_a_parent_that_has_to_come_back_too_waits_for_a_choice(live):
    await live.client.ensure_path("/v2/db/password")
    await live.client.delete("/v2/db/password")
    deletion = ["--subtree", "/v2/db/password", "--deleted", f"{now(live)}..{now(live)}", "--apply"]
    await live.client.delete("/v2/db")
    await live.client.set_acl("/v2", OPS)
    assert await run(live, undo.main, *deletion) == 1
    assert await run(live, undo.main, *deletion, "--keep-acls") == 0
    assert live.stored_acl("/v2/db/password") == OPS


@pytest.mark.parametrize("way", ["restore", "undo --txn", "undo --since", "undo --deleted"])
async def test_a_run_that_is_finished_later_keeps_the_rest_closed_too(live, way):
    await live.client.ensure_path("/v2/db/password")
    before = now(live)
    await live.client.transaction().delete("/v2/db/password").delete("/v2/db").commit()
    zxid = now(live)
    await live.client.set_acl("/v2", OPS)
    await live.client.create("/v2/db", acl=OPS)  # This is how far the first run got.
    commands = {
        "restore": (restore.main, "--subtree", "/v2/db", "--at", before, "--merge"),
        "undo --txn": (undo.main, "--txn", zxid, "--apply"),
        "undo --since": (undo.main, "--subtree", "/v2/db", "--since", before, "--until", zxid, "--apply"),
        "undo --deleted": (undo.main, "--subtree", "/v2/db", "--deleted", f"{zxid}..{zxid}", "--apply"),
    }
    assert await run(live, *commands[way], "--resume") == 1
    assert await live.client.children("/v2/db") == []
    assert await run(live, *commands[way], "--resume", "--keep-acls") == 0
    assert live.stored_acl("/v2/db/password") == OPS


@pytest.mark.parametrize(("network", "opens"), [("0.0.0.0/0", True), ("::/0", True), ("10.0.0.0/8", False)])
async def test_an_entry_for_all_addresses_lets_everybody_read(network, opens):
    plan = planner.plan([RecordChange(b"/shop", znode(OPS), znode((*OPS, Acl(READ, "ip", network))))])
    assert openings.decided(plan, {}, {}, None).openings == ({b"/shop": READ} if opens else {})


async def test_old_values_come_back_under_the_acls_of_today(live, capsys):
    await live.client.ensure_path("/shop/gone/below")
    await live.client.set("/shop", b"good")
    since = ["--subtree", "/shop", "--since", now(live)]
    await live.client.set("/shop", b"bad")
    await live.client.delete("/shop/gone", recursive=True)
    await live.client.set_acl("/shop", OPS)
    assert await run(live, undo.main, *since) == 0
    assert "choose first: everybody could then read /shop, /shop/gone, /shop/gone/below," in capsys.readouterr().err
    assert await run(live, undo.main, *since, "--apply") == 1
    assert (await live.client.get("/shop"))[0] == b"bad"
    assert await run(live, undo.main, *since, "--apply", "--keep-acls") == 0
    assert (await live.client.get("/shop"))[0] == b"good"
    assert {live.stored_acl(path) for path in ("/shop", "/shop/gone", "/shop/gone/below")} == {OPS}


@pytest.mark.parametrize("way", ["txn", "since", "whole tree"])
async def test_an_undone_acl_change_and_a_whole_tree_stay_exact(live, way):
    await live.client.create("/shop")
    before = now(live)
    await live.client.set_acl("/shop", OPS)
    commands = {
        "txn": (undo.main, "--txn", now(live), "--apply"),
        "since": (undo.main, "--subtree", "/shop", "--since", before, "--apply"),
        "whole tree": (restore.main, "--subtree", "/", "--at", before, "--overwrite"),
    }
    assert await run(live, *commands[way]) == 0
    assert live.stored_acl("/shop") == OPEN_ACL


@pytest.mark.parametrize("acl", [OPS, OPS + READ_ACL])
async def test_a_znode_that_was_open_below_a_protected_parent_needs_no_choice(live, acl):
    await live.client.create("/team", acl=acl)
    await live.client.create("/team/news")
    await live.client.delete("/team/news")
    assert await run(live, undo.main, "--txn", now(live), "--apply") == 0
    assert live.stored_acl("/team/news") == OPEN_ACL


async def test_a_copy_of_such_a_znode_needs_a_choice_only_below_another_parent(live):
    for parent in ("/team", "/prod"):
        await live.client.create(parent, acl=OPS + READ_ACL)
    await live.client.create("/team/news")
    browser = await live.browser_of("ops")
    shown = await browser.order("preview/copy", path="/team/news", target="/prod/news")
    assert shown["openings"].startswith("everybody could then overwrite /prod/news,")
    assert not (await browser.order("preview/copy", path="/team/news", target="/team/new", moves=True))["openings"]


@pytest.mark.parametrize("acl", [OPS, OPS + READ_ACL], ids=["closed", "read-only"])
@pytest.mark.parametrize("way", ["--at", "--deleted"])
async def test_a_restore_of_such_a_znode_needs_a_choice_only_below_another_parent(live, acl, way):
    for parent in ("/team", "/prod"):
        await live.client.create(parent, acl=acl)
    await live.client.create("/team/news")
    before = now(live)
    await live.client.delete("/team/news")
    words = ["--subtree", "/team/news", way, before if way == "--at" else f"{now(live)}..{now(live)}", "--as"]

    assert await run(live, restore.main, *words, "/prod/news") == 1
    assert await live.client.exists("/prod/news") is None
    assert await run(live, restore.main, *words, "/prod/news", "--keep-acls") == 0
    assert live.stored_acl("/prod/news") == acl
    assert await run(live, restore.main, *words, "/team/copy") == 0
    assert live.stored_acl("/team/copy") == OPEN_ACL


async def test_a_kept_acl_does_not_publish_a_value_that_everybody_could_only_write():
    drop_box = znode((*APP, Acl(WRITE, "world", "anyone")), b"secret")
    read_only = OPS + READ_ACL
    plan = planner.plan([RecordChange(b"/v2/new", None, drop_box), RecordChange(b"/old", znode(read_only), drop_box)])
    kept = openings.decided(plan, {b"/v2": OPEN_ACL}, {b"/v2": read_only}, openings.Choice.KEEP)
    acls = {step.path: step.acl for step in kept.steps if step.verb is not StepVerb.SET}
    assert acls == dict.fromkeys(("/v2/new", "/old"), (*OPS, Acl(0, "world", "anyone")))


async def test_the_targets_acl_is_not_kept_if_it_would_publish_a_closed_value():
    plan = planner.plan(
        [
            RecordChange(b"/open", znode(), znode(APP, b"secret")),
            RecordChange(b"/rotated", znode(OPS), znode(APP, b"x")),
        ]
    )
    kept = openings.decided(plan, {}, {}, openings.Choice.KEEP)
    assert [(step.path, step.acl) for step in kept.steps if step.verb is StepVerb.SET_ACL] == [("/open", APP)]


@pytest.mark.parametrize("hidden", [redact(OPS), UNREADABLE])
async def test_a_hidden_acl_is_not_passed_down(hidden):
    plan = planner.plan([RecordChange(b"/v2/old", None, znode())])
    with pytest.raises(StorageError, match="hidden from you"):
        openings.decided(plan, {b"/v2": OPEN_ACL}, {b"/v2": hidden}, openings.Choice.KEEP)
