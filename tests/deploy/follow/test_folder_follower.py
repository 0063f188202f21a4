"""Followers of real servers: when they switch, what they keep, when they run their command, and what they report."""

import errno
import os
import shutil
from contextlib import nullcontext
from pathlib import Path

import anyio
import pytest

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import run
from tests.deploy.follow.followers import follower, quick_retries  # noqa: F401
from tests.deploy.formats.deploy_trees import file, folder
from tests.waiting import until
from zkstore.client import OPEN_ACL, READ_ACL, Acl, Client, connect, digest_acl
from zkstore.client.recipes.deploy_target import DeployTarget
from zkstore.deploy.follow import folder_follower, settling, znode_tracker
from zkstore.deploy.follow import versions as versions_
from zkstore.deploy.follow.programs import KilledError
from zkstore.deploy.follow.versions import Versions
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion
from zkstore.errors import NoAuthError
from zkstore.model.acl import CREATE, DELETE, READ
from zkstore.model.public import public_perms
from zkstore.testing.servers import Server

# ruff: noqa: F811


async def push(writer: Client) -> None:
    await writer.transaction().create("/t", listing.encode("ab")).create("/t/a", b"1").create("/t/b", b"1").commit()


def logging_command(log: Path, then: str = "true") -> list[str]:
    """Return a command that appends the live file `a` to a log."""
    return ["sh", "-c", f'cd "$(dirname "$0")"; cat live/a >> "$0"; {then}', str(log)]


def test_the_last_good_copy_stays_through_each_refusal(address: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, check='! grep -q bad "$PWD/a"') as running:
                await running.has(a="1", b="1")

                async def is_refused(problem: str) -> None:
                    await running.says(problem)
                    assert running.files() == {"a": "1", "b": "1"}

                await writer.transaction().set("/t/a", b"bad").set("/t/b", b"2").commit()
                await is_refused("the check failed with status 1")
                await writer.set_acl("/t/b", CLOSED)
                await writer.set("/t/a", b"2")
                await is_refused("you may not read /t/b")
                await writer.transaction().delete("/t/a").delete("/t/b").commit()
                await is_refused("/t has no files")
                await writer.transaction().create("/t/a").create("/t/b").create("/t/" + "n" * 256).commit()
                await is_refused("at most 255 bytes")
                await writer.transaction().delete("/t/" + "n" * 256).delete("/t/a").delete("/t/b").delete("/t").commit()
                await is_refused("/t is missing")
                await writer.create("/t/c", b"3", makepath=True, ephemeral=True)
                await running.has(c="3")

    run(main, "asyncio")


def test_deletions_reach_the_host_unless_they_end_in_a_deleted_folder(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[frozenset[str]] = []
    left_s = settling.Settling.left_s

    def watched(self: settling.Settling, missing: frozenset[str], now_s: float) -> float:
        seen.append(missing)
        return left_s(self, missing, now_s)

    monkeypatch.setattr(settling.Settling, "left_s", watched)
    monkeypatch.setattr(settling, "SETTLE_S", 1000)

    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path) as running:
                await running.has(a="1", b="1")
                await writer.delete("/t/a")
                await until(lambda: {"/t/a"} in seen)
                await writer.transaction().delete("/t/b").delete("/t").commit()
                await running.says("/t is missing")
                assert running.files() == {"a": "1", "b": "1"}

                monkeypatch.setattr(settling, "SETTLE_S", 0.02)
                await push(writer)
                await writer.transaction().delete("/t/a").create("/t/c", b"2").commit()
                await running.has(b="1", c="2")
                await running.says("going on without /t/a")
                assert not (await running.reports((await writer.set("/t/b", b"3")).mzxid)).problem

    run(main, "asyncio")


def test_a_lock_is_reported_without_reading_the_copy_and_the_next_change_still_undoes_an_edit(
    shared: Server, tmp_path: Path
) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path) as running:
                before = await running.reports((await writer.get("/t/a"))[1].mzxid)
                (running.link / "b").write_text("edited")
                await writer.create("/t/a/lock", ephemeral=True)
                after = await running.reports((await writer.get("/t/a/lock"))[1].czxid)
                assert (after.runs, after.problem, running.files()) == (before.runs, "", {"a": "1", "b": "edited"})
                await writer.set("/t/a", b"1")
                await running.has(a="1", b="1")

    run(main)


def test_a_pushed_file_stays_a_file_under_a_lock_that_the_follower_may_not_read(address: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await push(writer)
            await writer.create("/t/a/lock", acl=CLOSED, ephemeral=True)
            async with follower(writer, reader, tmp_path) as running:
                await writer.set("/t/a", b"2")
                await running.has(a="2", b="1")
                await writer.create("/t/secret", acl=CLOSED)
                await running.says("you may not read /t/secret;")

    run(main, "asyncio")


@pytest.mark.parametrize("is_refused", [False, True])
@pytest.mark.parametrize(
    ("is_folder", "lost"),
    [(False, "live"), (False, ".live.zkstore"), (False, "."), (True, "live/a"), (True, "live/..data"), (True, "live")],
)
def test_a_copy_that_vanishes_is_written_again_and_gets_its_command(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_folder: bool, lost: str, is_refused: bool
) -> None:
    monkeypatch.setattr(znode_tracker, "HEAL_INTERVAL_S", 0.02)
    host, log = tmp_path / "host", tmp_path / "log"
    if is_folder:
        (host / "live").mkdir(parents=True)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            command = ["sh", "-c", f"cat {host}/live/a >> {log}"]
            async with follower(writer, reader, host, command=command) as running:
                await running.reports(1)
                if is_refused:
                    await writer.transaction().delete("/t/a").delete("/t/b").commit()
                    await running.says("/t has no files")
                (host / lost).rename(tmp_path / "gone")
                await until(lambda: log.read_text() == "11", lambda: running.said)
                assert running.files() == {"a": "1", "b": "1"}

    run(main, "asyncio")


def test_a_copy_is_written_again_before_any_server_has_answered(
    zk_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(znode_tracker, "HEAL_INTERVAL_S", 0.02)
    monkeypatch.setattr(folder_follower, "_PATIENCE_S", 0.02)
    with Versions(tmp_path / "live", 0o600) as versions:
        versions.switch_to(versions.add({b"a": b"1"}))
    zk_server.stop()

    async def main() -> None:
        async with connect(zk_server.address, wait=False) as client, follower(client, client, tmp_path) as running:
            await running.says("no server has answered yet")
            running.link.unlink()
            await running.has(a="1")

    run(main, "asyncio")


def test_a_killed_command_stays_a_problem_and_runs_again_only_after_a_switch(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs: list[str] = []

    async def kill_the_first(*_: object, **__: object) -> None:
        runs.append((tmp_path / "live/a").read_text())
        if len(runs) == 1:
            raise KilledError("the command was killed")

    monkeypatch.setattr("zkstore.deploy.follow.programs.run", kill_the_first)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, command=["restart"]) as running:
                await running.says("the command was killed; it runs again after the next switch")
                for data, problem in ((b"1", "the command was killed"), (b"2", "")):
                    assert (await running.reports((await writer.set("/t/a", data)).mzxid)).problem == problem
                assert runs == ["1", "2"]

    run(main, "asyncio")


def test_the_command_runs_at_the_start_and_after_each_switch_but_not_for_equal_content(
    shared: Server, tmp_path: Path
) -> None:
    log = tmp_path / "log"

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, command=logging_command(log)) as running:
                await running.reports(1)
                for data in (b"2", b"2"):
                    report = await running.reports((await writer.set("/t/a", data)).mzxid)
                    assert (report.path, report.problem, log.read_text()) == (writer._chroot.prefix + "/t", "", "12")
            version = running.link.resolve()
            async with follower(writer, reader, tmp_path, command=logging_command(log)) as running:
                await running.reports(1)
                assert (log.read_text(), running.link.resolve()) == ("122", version)

    run(main, "asyncio")


def test_a_failed_command_is_reported_and_retried_even_while_a_newer_state_is_refused(
    shared: Server, tmp_path: Path
) -> None:
    command = logging_command(tmp_path / "log", then="echo hunter2; test -e mended")

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, command=command, check="! grep -q bad a") as running:
                problem = (await running.reports(1)).problem
                assert problem.startswith("the command failed with status 1")
                assert "hunter2" not in problem
                zxid = (await writer.set("/t/a", b"bad")).mzxid
                assert "the command failed" in (await running.reports(zxid)).problem
                (tmp_path / "mended").touch()
                await until(lambda: "the command" not in running.said[-1])
                assert (running.files()["a"], "the check failed" in running.said[-1]) == ("1", True)

    run(main, "asyncio")


def test_states_that_arrive_while_the_command_runs_give_one_switch_to_the_newest(
    shared: Server, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    command = logging_command(log, then="until test -e go; do sleep 0.01; done")

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, command=command) as running:
                await until(log.exists)
                assert (await running.reports(0)).zxid == 0
                for data in (b"2", b"3", b"4"):
                    stat = await reader.set("/t/a", data)
                (tmp_path / "go").touch()
                await running.reports(stat.mzxid)
                assert log.read_text() == "14"

    run(main, "asyncio")


def test_the_next_switch_waits_for_the_pause(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            began_s = anyio.current_time()
            async with follower(writer, reader, tmp_path, pause_s=0.3) as running:
                await running.has(a="1", b="1")
                await writer.set("/t/a", b"2")
                await running.has(a="2", b="1")
                assert anyio.current_time() - began_s >= 0.3

    run(main, "asyncio")


def test_the_pause_also_follows_a_command_that_ran_without_a_switch(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path) as running:
                await running.reports(1)
            began_s = anyio.current_time()
            async with follower(writer, reader, tmp_path, pause_s=0.5, command=["true"]) as running:
                await running.reports(1)
                await writer.set("/t/a", b"2")
                await running.has(a="2", b="1")
                assert anyio.current_time() - began_s >= 0.5

    run(main, "asyncio")


def test_a_check_that_hangs_is_killed_and_repeated(shared: Server, tmp_path: Path) -> None:
    check = f"test -e {tmp_path}/mended || sleep 1000"

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, check=check, kill_after_s=0.2) as running:
                await running.says("the check was killed")
                assert not running.link.exists()
                (tmp_path / "mended").touch()
                await running.has(a="1", b="1")

    run(main, "asyncio")


def test_what_a_check_writes_does_not_go_live_and_old_versions_are_deleted(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(versions_, "_KEEP_NS", 0)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path, check="touch nginx.pid; echo 2 >> b") as running:
                for value in "2345":
                    await writer.set("/t/a", value.encode())
                    await running.has(a=value, b="1")
                await until(lambda: len(list((tmp_path / ".live.zkstore").glob("*/"))) == 2)

    run(main, "asyncio")


def test_a_full_disk_keeps_the_copy_until_there_is_room(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: Path) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path) as running:
                await running.reports(1)
                with monkeypatch.context() as patch:
                    patch.setattr(versions_, "sync_file", fail)
                    report = await running.reports((await writer.set("/t/a", b"2")).mzxid)
                    assert ("No space left" in report.problem, running.files()["a"]) == (True, "1")
                await running.has(a="2", b="1")

    run(main, "asyncio")


def test_a_deleted_hidden_folder_is_made_again_unless_another_follower_has_taken_it(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(znode_tracker, "HEAL_INTERVAL_S", 1000)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            async with follower(writer, reader, tmp_path) as running:
                await running.reports(1)
                shutil.rmtree(tmp_path / ".live.zkstore")
                await running.reports((await writer.set("/t/a", b"2")).mzxid)
                assert running.files() == {"a": "2", "b": "1"}
                shutil.rmtree(tmp_path / ".live.zkstore")
                with Versions(running.link, 0o600):
                    await writer.set("/t/a", b"3")
                    await running.says("another `zkstore follow`")
                await running.has(a="3", b="1")

    run(main, "asyncio")


def test_a_closed_path_and_a_closed_group_are_tried_until_they_open(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _):
            await push(writer)
            await writer.set_acl("/t", CLOSED)
            await writer.create("/reports", acl=[OPEN_ACL[0]._replace(perms=17)])  # READ and ADMIN
            async with follower(writer, reader, tmp_path) as running:
                await running.says("you may not read /t")
                await running.says("cannot report in /reports, so no push waits for it")
                await writer.set_acl("/t", OPEN_ACL)
                await running.has(a="1", b="1")
                await writer.set_acl("/reports", OPEN_ACL)
                assert (await running.reports(1)).problem == ""

    run(main, "asyncio")


def test_a_follower_waits_for_its_server_and_outlives_its_session(
    zk_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder_follower, "_PATIENCE_S", 0.02)

    async def main() -> None:
        async with connect(zk_server.address) as writer:
            await push(writer)
            zk_server.stop()
            async with (
                connect(zk_server.address, wait=False, renew_session=True) as reader,
                follower(writer, reader, tmp_path) as running,
            ):
                await running.says("no server has answered yet")
                zk_server.start()
                await running.has(a="1", b="1")
                await until(lambda: writer.connections > 1)
                zk_server.expire(reader.session_id)
                await running.reports((await writer.set("/t/a", b"2")).mzxid)
                assert running.files()["a"] == "2"

    run(main, "asyncio")


def test_a_version_that_no_server_has_told_in_time_is_read_again_in_the_next_session(
    zk_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = [None, Listings({"/": folder("t", 2**40, "v1"), "/t": file(1)})]

    async def read_listings(*_: object) -> Listings | None:
        return answers.pop(0)

    monkeypatch.setattr(DeployTarget, "read_listings", read_listings)

    async def main() -> None:
        async with connect(zk_server.address) as writer, connect(zk_server.address, renew_session=True) as reader:
            zxid = (await writer.create_with_stat("/t", b"1"))[1].mzxid
            async with follower(writer, reader, tmp_path, is_file=True) as running:
                assert (await running.reports(zxid)).runs is None
                zk_server.expire(reader.session_id)

                async def is_told() -> bool:
                    return (await running.reports(zxid)).runs == PushedVersion("v1")

                await until(is_told)

    run(main, "asyncio")


def test_a_report_waits_for_a_missing_chroot_instead_of_creating_it(address: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(address) as (owner, _, _):
            chrooted = f"{address}{owner._chroot.prefix}/later"
            async with (
                connect(chrooted) as writer,
                connect(chrooted) as reader,
                follower(writer, reader, tmp_path) as running,
            ):
                await until(lambda: any("cannot report" in line and "/later" in line for line in running.said))
                assert await owner.exists("/later") is None
                await owner.create("/later")
                await push(writer)
                assert not (await running.reports((await writer.set("/t/a", b"2")).mzxid)).problem

    run(main, "asyncio")


@pytest.mark.parametrize("has_login", [True, False])
def test_a_report_is_as_closed_as_its_group_and_a_login_protects_it(
    address: str, tmp_path: Path, has_login: bool
) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), connect(f"{address}{writer._chroot.prefix}") as neighbour:
            await push(writer)
            if has_login:
                await reader.add_auth("digest", b"web:pw")
            await writer.create("/reports", acl=[Acl(READ | CREATE | DELETE, "ip", "127.0.0.1")])
            async with follower(writer, reader, tmp_path) as running:
                await running.reports((await writer.set("/t/a", b"2")).mzxid)
                (name,) = await writer.children("/reports")
                assert not public_perms((await writer.get_acl(f"/reports/{name}"))[0])
                with pytest.raises(NoAuthError) if has_login else nullcontext():
                    await neighbour.set(f"/reports/{name}", b"forged")

    run(main, "asyncio")


@pytest.mark.parametrize("rights", ["cdrw", "rc"])
def test_in_a_group_with_hidden_digests_a_login_protects_the_one_report(
    address: str, tmp_path: Path, rights: str
) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await push(writer)
            await reader.add_auth("digest", b"web:pw")
            await writer.create("/reports", acl=[*digest_acl("web", "pw", rights), *READ_ACL])
            async with follower(writer, reader, tmp_path) as running:
                await running.has(a="1", b="1")
                await running.reports((await writer.set("/t/a", b"2")).mzxid)
                (name,) = await writer.children("/reports")
                assert public_perms((await writer.get_acl(f"/reports/{name}"))[0]) == READ

    run(main, "asyncio")


def test_a_deleted_group_comes_back_with_its_parents_acl_but_a_deleted_chroot_stays_away(
    address: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), connect(address, auth=[("digest", b"web:pw")]) as outer:
            chroot = writer._chroot.prefix
            await push(writer)
            await reader.add_auth("digest", b"web:pw")
            async with follower(writer, reader, tmp_path) as running:
                await running.reports(1)
                (name,) = await reader.children("/reports")
                await reader.transaction().delete(f"/reports/{name}").delete("/reports").commit()
                await running.reports((await writer.set("/t/a", b"2")).mzxid)
                assert (await writer.get_acl("/reports"))[0] == (await writer.get_acl("/"))[0]
                (name,) = await writer.children("/reports")
                deletes = outer.transaction()
                for path in (f"/reports/{name}", "/reports", "/t/a", "/t/b", "/t", ""):
                    deletes.delete(chroot + path)
                await deletes.commit()
                await until(lambda: f"the chroot {chroot} does not exist" in caplog.text + str(running.said))
                assert await outer.exists(chroot) is None
            await outer.create(chroot)

    run(main, "asyncio")


def test_a_follower_that_cannot_pass_on_the_parents_acl_makes_no_group_and_keeps_following(
    address: str, tmp_path: Path
) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await push(writer)
            await reader.add_auth("digest", b"web:pw")
            await writer.create("/shop", acl=digest_acl("web", "pw", "rc") + digest_acl("deploy", "pw"))
            async with follower(writer, reader, tmp_path, group="/shop/reports") as running:
                await running.says("the next push with --report creates it")
                await running.has(a="1", b="1")
                assert await reader.children("/shop") == []

    run(main, "asyncio")
