"""`deleteall` and `setAcl -R` on a real server."""

import io
import json

import pytest

from tests.web.in_process import live_web_ui
from zkstore import limits
from zkstore.cli.common import progress
from zkstore.cli.shell.commands import execute
from zkstore.cli.shell.live_shell import LiveShell
from zkstore.cli.shell.shell import Settings
from zkstore.cli.shell.syntax import split
from zkstore.client import digest_acl, keeper_requests
from zkstore.model import acl as acls
from zkstore.model import client_limits
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.record import acl_of
from zkstore.restoring import recursive, sending

pytestmark = pytest.mark.trio

APP = (acls.Acl(acls.ALL, "digest", acls.digest_id(b"app:pw")),)
APP_TEXT = f"digest:{APP[0].id}:cdrwa"
FAILED = "Failed to delete some node(s) in the subtree!\n"


@pytest.fixture
async def live(tmp_path):
    async with live_web_ui(tmp_path / "data", super_digest=acls.digest_id(b"super:pw")) as running:
        await running.client.transaction().create("/a").create("/a/b").create("/a/b/c").create("/a/d").commit()
        yield running


@pytest.fixture
def as_json():
    return False


@pytest.fixture
async def run(live, nursery, as_json):
    settings = Settings(servers="unused:1", timeout_ms=1, read_only=False, wait=False, as_json=as_json)
    shell = LiveShell(settings, nursery, prints_states=False)
    shell._client = live.client
    return lambda line: execute(shell, split(line))


@pytest.fixture
def like_apache(monkeypatch):
    async def has_no_feature(*_):
        return False

    monkeypatch.setattr(keeper_requests, "has", has_no_feature)


@pytest.fixture
def transactions(monkeypatch):
    sent, send = [], sending._send

    async def record(client, steps):
        sent.append([step.path for step in steps])
        await send(client, steps)

    monkeypatch.setattr(sending, "_send", record)
    return sent


async def add_limit(client, target):
    limit = client_limits.parse(client_limits.Action.LIMIT, {"target": target, "rate": 100}, "super")
    async with client.transaction() as both:
        both.create("/zookeeper/limits", acl=SUPER_ACL)
        both.create("/zookeeper/limits/1", client_limits.encode(limit), acl=SUPER_ACL)


def acls_below(live, top=b"/a"):
    records = live.view.member.replica.tree.records
    return {path.decode(): acl_of(record) for path, record in records.items() if path.startswith(top)}


async def test_deleteall_takes_leaves_first_and_in_batches(live, run, transactions):
    assert await run("deleteall /a -b 3") == 0
    assert transactions == [["/a/d", "/a/b/c", "/a/b"], ["/a"]]
    assert not acls_below(live)


@pytest.mark.parametrize(("acl", "refused"), [(APP, "/a/b"), (acls.READ_ACL, "/a/b/c")])
@pytest.mark.parametrize("flags", ["", "-b 1"])
async def test_deleteall_deletes_nothing_if_an_acl_forbids_a_part(live, run, capsys, acl, refused, flags):
    await live.client.set_acl("/a/b", acl)
    assert await run(f"deleteall /a {flags}") == 1
    assert capsys.readouterr().err.endswith(f"{FAILED}Insufficient permission : {refused}\nnothing was deleted\n")
    assert len(acls_below(live)) == 4


@pytest.mark.parametrize("top", ["/", "/zookeeper"])
async def test_deleteall_refuses_a_znode_that_no_server_deletes(live, run, capsys, top):
    before = acls_below(live, b"/")
    assert await run(f"deleteall {top} -b 1") == 1
    assert acls_below(live, b"/") == before
    assert "it belongs to the server" in capsys.readouterr().err


@pytest.mark.parametrize("comes", ["/elsewhere", "/a/new"])
async def test_deleteall_ignores_vanished_znodes_and_names_those_that_block_it(
    live, run, like_apache, monkeypatch, capsys, comes
):
    delete = recursive.delete

    async def delete_late(*arguments, **options):
        await live.client.transaction().delete("/a/b/c").create(comes).commit()
        return await delete(*arguments, **options)

    monkeypatch.setattr(recursive, "delete", delete_late)
    status, said = await run("deleteall /a"), capsys.readouterr().err
    if comes == "/a/new":
        assert (status, sorted(acls_below(live))) == (1, ["/a", "/a/new"])
        assert said.startswith(f"{FAILED}Node not empty: /a\ndeleted 3 of 4 znodes")
    else:
        assert (status, said, acls_below(live)) == (0, "", {})


async def test_deleteall_asks_for_no_more_than_a_server_takes_at_once(live, run, like_apache, transactions):
    for number in range(10):
        await live.client.create(f"/a/d/{number}" + "ö" * 60_000)
    assert await run("deleteall /a") == 0
    assert all(len("".join(paths).encode()) < limits.FRAME_BYTES_MAX for paths in transactions)
    assert (len(transactions), acls_below(live)) == (2, {})


async def test_the_preview_of_deleteall_does_not_promise_to_spare_an_unreadable_znode(live, run, capsys):
    await live.client.set_acl("/a/b", digest_acl("other", "secret"))
    assert await run("deleteall /a --dry-run") == 0
    out = capsys.readouterr().out
    assert "/a/b: you may not read it" in out and "left out" not in out
    assert out.endswith(" and what you may not read, or nothing if an ACL forbids that; nothing was done\n")


@pytest.mark.parametrize("as_json", [True])
async def test_the_json_preview_of_deleteall_lists_an_unreadable_znode_as_a_caution(live, run, capsys):
    await live.client.set_acl("/a/b", digest_acl("other", "secret"))
    assert await run("deleteall /a --dry-run") == 0
    shown = json.loads(capsys.readouterr().out)
    assert shown["omissions"] == []
    assert shown["preview"]["cautions"] == ["/a/b: you may not read it, so it is unknown what is there"]


async def test_only_the_dry_run_of_deleteall_searches_for_held_locks(live, run, capsys):
    await live.client.create("/a/d/lock", ephemeral=True)
    warning = "live ephemerals are deleted, so a held lock can get a second holder: /a/d/lock\n"
    assert await run("deleteall /a --dry-run") == 0
    assert capsys.readouterr() == (f"{warning}would delete 5 znodes; nothing was done\n", "")
    assert await run("deleteall /a") == 0
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(("target", "is_warned"), [("/a/d", True), ("/a/b", False)])
async def test_a_preview_says_that_the_writes_use_up_a_shared_rate(live, run, capsys, target, is_warned):
    async with live.client.transaction() as many:
        for number in range(299):
            many.create(f"/a/d/{number}")
    await live.client.add_auth("digest", b"super:pw")
    await add_limit(live.client, target)
    assert await run("deleteall /a --dry-run") == 0
    assert (f"rate limit of the subtree {target} for up to 3 s" in capsys.readouterr().out) == is_warned


async def test_deleteall_reports_its_progress_on_a_terminal_only(run, monkeypatch, capsys):
    monkeypatch.setattr(progress, "_INITIAL_DELAY_S", 0.0)
    assert await run("deleteall /a/d") == 0
    assert capsys.readouterr() == ("", "")
    terminal = io.StringIO()
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    assert await run("deleteall /a -b 2") == 0
    shown = terminal.getvalue()
    assert "3 znodes listed" in shown and "2 of 3 writes are made" in shown
    assert shown.endswith("\x1b[K")


async def test_set_acl_reaches_all_znodes_although_it_shuts_its_caller_out(live, run):
    assert await run(f"setAcl -R /a {APP_TEXT}") == 0
    assert list(acls_below(live).values()) == [APP] * 4


@pytest.mark.parametrize("may_list", [True, False])
async def test_set_acl_reaches_or_admits_a_child_that_is_created_after_the_listing(
    live, run, monkeypatch, capsys, may_list
):
    list_and_set = recursive._list_and_set

    async def with_a_create_between(client, path, acl, version):
        if path != "/a/b":
            return await list_and_set(client, path, acl, version)
        listing, _ = await list_and_set(client, path, acls.OPEN_ACL, version)
        await client.create("/a/b/new")
        return listing, await client.set_acl(path, acl)

    monkeypatch.setattr(recursive, "_list_and_set", with_a_create_between)
    if may_list:
        await live.client.add_auth("digest", b"app:pw")
    assert await run(f"setAcl -R /a {APP_TEXT}") == (0 if may_list else 1)
    assert (acls_below(live)["/a/b/new"] == APP) == may_list
    assert ("the newest may keep their old ACL" in capsys.readouterr().err) != may_list


async def test_set_acl_goes_on_past_a_forbidden_znode_and_counts(live, run, capsys):
    await live.client.set_acl("/a/b", acls.READ_ACL)
    assert await run(f"setAcl -R /a {APP_TEXT}") == 1
    assert acls_below(live) == {"/a": APP, "/a/b": acls.READ_ACL, "/a/b/c": APP, "/a/d": APP}
    assert capsys.readouterr().err == "left out /a/b: you may not change its ACL\nset 3 ACLs; left out 1 znode: /a/b\n"


async def test_set_acl_of_the_whole_tree_leaves_the_limits_in_force(live, run):
    await live.client.add_auth("digest", b"super:pw")
    await add_limit(live.client, "/elsewhere")
    assert await run(f"setAcl -R / {APP_TEXT}") == 0
    assert await run(f"setAcl -R /zookeeper/limits {APP_TEXT}") == 1
    spared = sorted(path for path, acl in acls_below(live, b"/").items() if acl != APP)
    assert spared == ["/zookeeper/limits", "/zookeeper/limits/1"]


async def test_a_dry_run_of_set_acl_says_who_loses_access(live, run, capsys):
    await live.client.create("/a/d/lock", ephemeral=True)
    assert await run(f"setAcl -R /a/d {APP_TEXT} --dry-run") == 0
    assert capsys.readouterr().out.splitlines() == [
        "world:anyone loses all permissions on /a/d, /a/d/lock",
        "digest:app gets its own entry with all permissions on /a/d, /a/d/lock",
        "live ephemerals come under a stricter ACL, so their owners may be unable to release them: /a/d/lock",
        "would change 2 ACLs; nothing was done",
    ]
    assert set(acls_below(live).values()) == {acls.OPEN_ACL}
