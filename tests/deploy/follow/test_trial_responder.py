"""A follower in a trial, with a pusher's writes made by hand: each turn, and each way in which one can end."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.client.recipes import offering
from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import Dialler, run
from tests.deploy.follow.followers import follower, quick_retries  # noqa: F401
from tests.waiting import until
from zkstore.client import Client, connect
from zkstore.client.recipes.deploy_target import DeployTarget
from zkstore.deploy.follow import applier_states, folder_follower, probation, versions, znode_tracker
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import Answer, Report, Verdict
from zkstore.deploy.formats.trials import Change, TrialStep
from zkstore.testing.servers import Server

# ruff: noqa: F811


class Host:
    """A host that follows /t, and a pusher. Each program logs the file `a`, waits while it says so, and may fail."""

    def __init__(self, address: str, folder: Path, writer: Client, reader: Client, dialler: Dialler) -> None:
        self.address, self.folder = address + writer._chroot.prefix, folder
        self.writer, self.reader, self.dialler = writer, reader, dialler
        self.live = folder / "live"
        self.said: list[str] = []

    def line(self, name: str) -> str:
        file = "a" if name == "check" else f"{self.live}/a"
        return (
            f'a=$(cat {file}); cd {self.folder}; echo "$a" >> {name}.log;'
            f' while test "$a" = slow-{name} -a ! -e go; do sleep 0.01; done;'
            f' test "$a" != bad-{name} -a ! -e bad-{name}'
        )

    def ran(self, name: str = "command") -> list[str]:
        log = self.folder / f"{name}.log"
        return log.read_text().split() if log.exists() else []

    def has(self, name: str = "a") -> str | None:
        with suppress(FileNotFoundError):
            return (self.live / name).read_text()
        return None

    @asynccontextmanager
    async def following(self, **options: Any) -> AsyncIterator[None]:
        programs = {"check": self.line("check"), "health": self.line("health")}
        options = programs | {"command": ["sh", "-c", self.line("command")], "group": "/hosts"} | options
        async with follower(self.writer, self.reader, self.folder, **options) as running:
            self.said = running.said
            await self.report(lambda report: report.session_id)
            yield

    @asynccontextmanager
    async def process(self) -> AsyncIterator[subprocess.Popen[bytes]]:
        words = [sys.executable, "-m", "zkstore", "follow", "/t", str(self.live), "--server", self.address]
        words += ["--report", "/hosts", "--pause", "0", "--check", self.line("check"), "--health", self.line("health")]
        with subprocess.Popen([*words, "--", "sh", "-c", self.line("command")]) as process:
            try:
                yield process
            finally:
                process.kill()
                (self.folder / "go").touch()  # This ends the programs that it leaves behind.

    @asynccontextmanager
    async def trial(self, changes: dict[str, bytes | Change], label: str = "two") -> AsyncIterator[Client]:
        """Offer changes in a session that ends with the block."""
        async with connect(self.address) as pusher:
            await offering.offer(pusher, changes, label=label)
            yield pusher

    async def report(self, condition: Callable[[Report], object] = bool) -> Report:
        found: list[Report] = []

        async def is_there() -> bool:
            found[:] = await offering.reports(self.writer)
            return any(map(condition, found))

        await until(is_there, lambda: (found, self.said))
        return next(filter(condition, found))

    async def give(self, pusher: Client, step: TrialStep) -> int:
        return await offering.give_turn(pusher, (await self.report()).id, step)

    async def answer(self, zxid: int) -> Answer:
        answer = (await self.report(lambda report: report.answer and report.answer.turn_zxid == zxid)).answer
        assert answer is not None
        return answer

    async def ask(self, pusher: Client, step: TrialStep) -> Answer:
        return await self.answer(await self.give(pusher, step))

    async def passes(self, pusher: Client) -> None:
        for step in TrialStep:
            assert (await self.ask(pusher, step)).verdict is Verdict.PASSED, self.said

    async def is_back(self) -> tuple[str | None, str | None, str]:
        """Wait until the host is in no trial. Return its file, the label that it reports, and its problem."""
        report = await self.report(lambda report: report.answer is None and report.session_id)
        return self.has(), report.runs and report.runs.label, report.problem


@asynccontextmanager
async def host_of(address: str, folder: Path, first: bytes = b"1") -> AsyncIterator[Host]:
    async with clients(address) as (writer, reader, dialler):
        await offering.push(writer, "/t", {"a": first, "b": b"1"}, "one")
        yield Host(address, folder, writer, reader, dialler)


@pytest.fixture(params=["link", "folder"])
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A host's folder, for each layout."""
    if request.param == "folder":
        (tmp_path / "live").mkdir()
    return tmp_path


def test_the_commit_of_a_passed_offer_needs_no_second_switch_or_command(address: str, folder: Path) -> None:
    async def main() -> None:
        async with host_of(address, folder) as host, host.following():
            async with host.trial({"/t/a": b"2"}) as pusher:
                assert (await host.ask(pusher, TrialStep.CHECK))[1:] == (Verdict.PASSED, "", False)
                assert (host.has(), host.ran("check"), host.ran("health")) == ("1", ["1", "2"], ["1", "1"])
                assert (await host.ask(pusher, TrialStep.SWITCH)).verdict is Verdict.PASSED
                runs, version = (await host.report()).runs, (host.live / "a").resolve()
                assert (host.has(), runs and runs.label) == ("2", "two")
                await offering.push(host.writer, "/t", {"a": b"2", "b": b"1"}, "two")
            assert await host.is_back() == ("2", "two", "")
            assert (host.ran(), host.ran("health")) == (["1", "2"], ["1", "1", "2"])
            assert (host.live / "a").resolve() == version

    run(main, "asyncio")


def test_a_host_that_has_passed_follows_the_path_again_when_the_pusher_dies(address: str, folder: Path) -> None:
    async def main() -> None:
        async with host_of(address, folder) as host, host.following():
            changes: dict[str, bytes | Change] = {"/t/b": Change.GONE, "/t/c": Change.FOLDER, "/t/c/d": b"3"}
            async with host.trial({"/t/a": b"2"} | changes) as pusher:
                await host.passes(pusher)
                assert (host.has(), host.has("b"), host.has("c/d")) == ("2", None, "3")
            assert await host.is_back() == ("1", "one", "")
            assert (host.ran(), host.has("b"), host.has("c/d")) == (["1", "2", "1"], "1", None)

    run(main, "asyncio")


@pytest.mark.parametrize("program", ["command", "health"])
def test_a_host_that_fails_goes_back_while_its_turn_is_still_there(shared: Server, folder: Path, program: str) -> None:
    async def main() -> None:
        async with host_of(shared.address, folder) as host, host.following():
            async with host.trial({"/t/a": f"bad-{program}".encode(), "/t/new": b""}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                answer = await host.ask(pusher, TrialStep.SWITCH)
                assert (answer.verdict, program in answer.reason, answer.was_failing) == (Verdict.FAILED, True, False)
                await until(lambda: host.ran()[2:])
                assert (host.has(), os.path.lexists(host.live / "new")) == ("1", False)
            assert await host.is_back() == ("1", "one", "")
            assert host.ran() == ["1", f"bad-{program}", "1"]

    run(main, "asyncio")


@pytest.mark.parametrize(
    ("changes", "verdict", "reason"),
    [
        ({"/t/a": b"bad-check"}, Verdict.FAILED, "the check failed"),
        ({"/t/a": Change.GONE, "/t/b": Change.GONE}, Verdict.FAILED, "/t has no files"),
        ({"/t/" + "n" * 256: b""}, Verdict.FAILED, "at most 255 bytes"),
        ({"/other": b""}, Verdict.ABSTAINS, "none of its files"),
    ],
)
def test_a_host_never_switches_to_an_offer_that_has_not_passed_its_check(
    shared: Server, tmp_path: Path, changes: dict[str, bytes | Change], verdict: Verdict, reason: str
) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            async with host.trial(changes) as pusher:
                for step in TrialStep:
                    answer = await host.ask(pusher, step)
                    assert (answer.verdict, reason in answer.reason) == (verdict, True), answer
            assert (await host.is_back(), host.ran()) == (("1", "one", ""), ["1"])

    run(main, "asyncio")


def test_a_host_says_that_it_was_failing_and_an_offer_can_cure_it(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path, b"bad-health") as host, host.following():
            assert "the health check failed" in (await host.report()).problem
            async with host.trial({"/t/a": b"2"}) as pusher:
                for step in TrialStep:
                    assert (await host.ask(pusher, step))[1:] == (Verdict.PASSED, "", True)
                assert not (await host.report()).problem

    run(main, "asyncio")


def test_a_short_failure_after_an_edit_is_only_reported_and_the_check_is_repeated(
    shared: Server, tmp_path: Path
) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            (tmp_path / "bad-health").touch()
            await host.writer.set("/t/a", b"2")
            await host.report(lambda report: "the health check failed" in report.problem)
            (tmp_path / "bad-health").unlink()
            await host.report(lambda report: not report.problem)
            assert (host.has(), host.ran()) == ("2", ["1", "2"])

    run(main, "asyncio")


def test_a_host_leaves_a_bad_edit_before_it_lets_a_trial_go_on(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            await host.writer.set("/t/a", b"bad-health")
            await host.report(lambda report: "health check" in report.problem)
            monkeypatch.setattr(probation, "PATIENCE_S", 0.5)  # The trial shortens its patience to this.
            async with host.trial({"/t/a": b"2"}) as pusher:
                answer = await host.ask(pusher, TrialStep.CHECK)
                assert (answer.verdict, answer.was_failing, host.has()) == (Verdict.PASSED, False, "1")

    run(main, "asyncio")


def test_a_host_goes_back_from_a_bad_edit_also_after_a_restart_and_keeps_a_bad_push(
    address: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(probation, "PATIENCE_S", 0.05)

    async def main() -> None:
        async with host_of(address, folder) as host:
            async with host.following():
                await host.writer.set("/t/a", b"bad-health")
                await host.report(lambda report: "went back" in report.problem)
            async with host.following():
                report = await host.report(lambda report: "went back" in report.problem)
                assert (host.ran(), report.runs) == (["1", "bad-health"] * 2 + ["1"], PushedVersion("one"))
                async with host.trial({"/t/a": b"bad-command"}) as pusher:
                    await host.ask(pusher, TrialStep.CHECK)
                    answer = await host.ask(pusher, TrialStep.SWITCH)
                    assert (answer.verdict, answer.was_failing) == (Verdict.FAILED, False)
                assert (await host.is_back())[:2] == ("1", "one")
                await offering.push(host.writer, "/t", {"a": b"bad-health", "b": b"1"}, "closed")
                await host.report(lambda report: report.runs and report.runs.label == "closed")
                count = len(host.ran("health"))
                await until(lambda: len(host.ran("health")) > count + 10)
                assert host.ran()[5:] == ["bad-command", "1", "bad-health"]

    run(main, "asyncio")


@pytest.mark.parametrize("options", [{}, {"path": "/t/a", "is_file": True}])
def test_a_host_keeps_a_push_without_listings(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]
) -> None:
    monkeypatch.setattr(probation, "PATIENCE_S", 0.05)

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following(**options):
            await host.writer.transaction().set("/t", b"").set("/t/a", b"bad-health").commit()
            await until(lambda: host.ran("health").count("bad-health") > 10)
            assert (host.has(), host.ran()) == ("bad-health", ["1", "bad-health"])

    run(main, "asyncio")


@pytest.mark.parametrize("options", [{}, {"path": "/t/a", "is_file": True}])
def test_a_host_goes_back_from_a_push_that_names_no_hosts_and_takes_it_once_it_works(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]
) -> None:
    monkeypatch.setattr(probation, "PATIENCE_S", 0.05)
    monkeypatch.setattr(probation, "WAIT_S_MIN", 0.05)
    health = f"test -e {tmp_path}/up || grep -q 1 {tmp_path}/live/a"

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following(health=health, **options):
            await offering.push(host.writer, "/t", {"a": b"2", "b": b"1"}, "two", names_hosts=False)
            await until(lambda: host.ran()[:5] == ["1", "2", "1", "2", "1"], lambda: host.said)
            (tmp_path / "up").touch()
            await host.report(lambda report: not report.problem and report.runs.label == "two")
            assert host.has() == "2"

    run(main, "asyncio")


@pytest.mark.parametrize("restarts", [False, True])
def test_new_files_cut_a_health_check_short(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restarts: bool
) -> None:
    monkeypatch.setattr(znode_tracker, "_GRACE_S_MIN", 0.01)

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, AsyncExitStack() as stack:
            await stack.enter_async_context(host.following())
            await host.writer.set("/t/a", b"slow-health")
            await until(lambda: "slow-health" in host.ran("health"))
            if restarts:
                await stack.aclose()
                programs = {"health": host.line("health"), "command": ["sh", "-c", host.line("command")]}
                await stack.enter_async_context(
                    follower(host.writer, host.reader, tmp_path, group="/hosts", **programs)
                )
                await until(lambda: host.ran("health").count("slow-health") == 2)
            zxid = (await host.writer.set("/t/a", b"2")).mzxid
            assert not (await host.report(lambda report: report.zxid >= zxid)).problem
            assert host.ran() == ["1", "slow-health", "2"]

    run(main, "asyncio")


def test_a_busy_file_does_not_keep_a_slow_health_check_from_ending(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(znode_tracker, "_GRACE_S_MIN", 0.01)

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following(health="sleep 0.2"):
            first_zxid = (await host.report()).zxid

            async def has_reported() -> bool:
                await host.writer.set("/t/b", os.urandom(8))
                return (await host.report()).zxid > first_zxid

            await until(has_reported)
            assert not (await host.report()).problem

    run(main, "asyncio")


def test_a_host_of_one_pushed_file_goes_back_from_a_bad_edit(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(probation, "PATIENCE_S", 0.05)

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following(path="/t/a", is_file=True):
            await host.writer.set("/t/a", b"bad-health")
            await host.report(lambda report: "went back" in report.problem)
            assert (host.has(), host.ran()) == ("1", ["1", "bad-health", "1"])

    run(main, "asyncio")


def test_repeated_health_checks_change_no_report_until_they_fail_and_take_back_a_pass(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(applier_states, "REPEAT_SOON_S", 0.005)

    async def main() -> None:
        async with host_of(address, tmp_path) as host, host.following():
            async with host.trial({"/t/a": b"2"}) as pusher:
                await host.passes(pusher)
                notes, count = [], len(host.ran("health"))
                with monkeypatch.context() as patch:
                    patch.setattr(DeployTarget, "_set", lambda target, report: notes.append(report != target.report))
                    await until(lambda: len(host.ran("health")) > count + 10)
                assert not any(notes)
                (tmp_path / "bad-health").touch()
                await host.report(lambda report: report.answer and report.answer.verdict is Verdict.FAILED)
                (tmp_path / "bad-health").unlink()
            assert await host.is_back() == ("1", "one", "")

    run(main, "asyncio")


def test_a_host_without_a_copy_has_none_after_a_failed_turn(shared: Server, folder: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, folder, b"bad-check") as host, host.following():
            async with host.trial({"/t/a": b"bad-health"}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                assert (await host.ask(pusher, TrialStep.SWITCH)).verdict is Verdict.FAILED
            file, label, problem = await host.is_back()
            # Without files there is no command, so the program still has those of the trial.
            assert (file, label, "the check failed" in problem) == (None, "two", True)
            assert not os.path.lexists(host.live / "b")

    run(main, "asyncio")


def test_a_follower_of_one_file_takes_its_turns(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following(path="/t/a", is_file=True):
            async with host.trial({"/t/a": b"bad-health", "/t/b": b"2"}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                assert (await host.ask(pusher, TrialStep.SWITCH)).verdict is Verdict.FAILED
            assert await host.is_back() == ("1", "one", "")
            async with host.trial({"/t/a": b"2", "/t/b": b"2"}) as pusher:
                await host.passes(pusher)
                await offering.push(host.writer, "/t", {"a": b"2", "b": b"2"}, "two")
            assert await host.is_back() == ("2", "two", "")
            assert (host.ran(), host.has("b")) == (["1", "bad-health", "1", "2"], None)

    run(main, "asyncio")


def test_the_writes_of_others_reach_a_host_in_its_trial_and_can_take_back_its_pass(
    shared: Server, tmp_path: Path
) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            async with host.trial({"/t/a": b"2"}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                await host.writer.set("/t/b", b"2")
                await until(lambda: host.has("b") == "2")
                assert (await host.ask(pusher, TrialStep.SWITCH)).verdict is Verdict.PASSED
                zxid = (await host.writer.set("/t/b", b"3")).mzxid
                await until(lambda: host.has("b") == "3")
                assert (host.has(), (await host.report()).zxid < zxid) == ("2", True)
                (tmp_path / "bad-health").touch()
                await host.writer.set("/t/b", b"4")
                await host.report(lambda report: report.answer and report.answer.verdict is Verdict.FAILED)
                (tmp_path / "bad-health").unlink()
            assert (await host.is_back(), host.has("b")) == (("1", "one", ""), "4")

    run(main, "asyncio")


def test_the_next_trial_may_begin_before_a_host_has_seen_the_end_of_the_last(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            async with host.trial({"/t/a": b"2"}) as pusher:
                await host.passes(pusher)
                await host.dialler.cut()
            async with host.trial({"/t/b": b"3"}) as pusher:
                zxid = await host.give(pusher, TrialStep.CHECK)
                host.dialler.mend()
                assert (await host.answer(zxid)).verdict is Verdict.PASSED
                assert (await host.ask(pusher, TrialStep.SWITCH)).verdict is Verdict.PASSED
                assert (host.has(), host.has("b")) == ("1", "3")

    run(main, "asyncio")


def test_a_slow_health_check_does_not_keep_a_host_on_a_trial_that_has_ended(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            async with host.trial({"/t/a": b"slow-health"}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                await host.give(pusher, TrialStep.SWITCH)
                await until(lambda: "slow-health" in host.ran("health"))
            assert await host.is_back() == ("1", "one", "")

    run(main, "asyncio")


@pytest.mark.thorough  # It waits for the session's deadline.
@pytest.mark.parametrize("program", ["command", "health"])
def test_a_host_that_loses_its_session_in_its_turn_goes_back_without_servers(
    shared: Server, tmp_path: Path, program: str
) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            async with host.trial({"/t/a": f"slow-{program}".encode()}) as pusher:
                await host.ask(pusher, TrialStep.CHECK)
                zxid = await host.give(pusher, TrialStep.SWITCH)
                await until(lambda: f"slow-{program}" in host.ran(program))
                await host.dialler.cut()
                if program == "command":
                    (tmp_path / "go").touch()
                await until(lambda: host.ran()[2:] == ["1"], lambda: host.said)
                host.dialler.mend()
                assert (await host.answer(zxid))[1:3] == (Verdict.FAILED, "it has lost its session")
            assert await host.is_back() == ("1", "one", "")

    run(main, "asyncio")


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_host_whose_pass_is_stored_keeps_and_heals_the_offer_until_it_can_read_the_path(
    shared: Server, folder: Path, monkeypatch: pytest.MonkeyPatch, is_committed: bool
) -> None:
    monkeypatch.setattr(znode_tracker, "HEAL_INTERVAL_S", 0.02)

    async def main() -> None:
        async with host_of(shared.address, folder) as host, host.following():
            async with host.trial({"/t/a": b"2"}) as pusher:
                await host.passes(pusher)
                await until(lambda: not any(path.name == "back" for path in folder.rglob("*")))
                await host.dialler.cut()
                shared.expire(host.reader.session_id)
                if is_committed:
                    await offering.push(host.writer, "/t", {"a": b"2", "b": b"1"}, "two")
            (host.live if host.live.is_symlink() else host.live / "..data").unlink()
            await until(lambda: host.ran() == ["1", "2", "2"], lambda: host.said)
            host.dialler.mend()
            assert await host.is_back() == (("2", "two", "") if is_committed else ("1", "one", ""))
            assert host.ran()[3:] == ([] if is_committed else ["1"])

    run(main, "asyncio")


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_way_back_outlasts_cleaning_and_even_a_deleted_hidden_folder(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    monkeypatch.setattr(versions, "_KEEP_NS", 0)

    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host, host.following():
            first = host.live.resolve()
            await host.writer.set("/t/a", b"bad-check")  # So following PATH cannot bring the old files back.
            for _ in range(3):
                async with host.trial({"/t/a": b"slow-health"}) as pusher:
                    await host.ask(pusher, TrialStep.CHECK)
                    count = host.ran("health").count("slow-health")
                    await host.give(pusher, TrialStep.SWITCH)
                    await until(lambda: host.ran("health").count("slow-health") > count)  # noqa: B023
                    if is_deleted:
                        shutil.rmtree(tmp_path / ".live.zkstore")
                assert (await host.is_back())[:2] == ("1", "one")
            assert (host.live.resolve() == first) != is_deleted

    run(main, "asyncio")


def test_a_restarted_host_that_refuses_the_path_still_reports_what_it_runs(shared: Server, folder: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, folder) as host:
            async with host.following():
                await offering.push(host.writer, "/t", {"a": b"1", "b": b"1"}, "renamed")
                await host.report(lambda report: report.runs and report.runs.label == "renamed")
                await offering.push(host.writer, "/t", {"a": b"bad-check", "b": b"1"}, "refused")
                await host.report(lambda report: report.problem)
            async with host.following():
                file, label, problem = await host.is_back()
                assert (file, label, "the check failed" in problem) == ("1", "renamed", True)

    run(main, "asyncio")


def test_a_host_whose_command_fails_reports_the_version_that_it_last_ran(shared: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with host_of(shared.address, tmp_path) as host:
            async with host.following():
                await offering.push(host.writer, "/t", {"a": b"bad-command", "b": b"1"}, "two")
                await host.report(lambda report: report.problem)
                assert (await host.is_back())[:2] == ("bad-command", "one")
            async with host.following():
                assert (await host.is_back())[:2] == ("bad-command", "one")

    run(main, "asyncio")


@pytest.mark.parametrize(
    ("point", "number"),
    [(point, signal.SIGKILL) for point in ("check", "command", "health", "pass")] + [("health", signal.SIGTERM)],
)
def test_a_follower_that_ends_in_a_trial_goes_back_at_its_restart_unless_its_pass_was_stored(
    shared: Server, folder: Path, monkeypatch: pytest.MonkeyPatch, point: str, number: signal.Signals
) -> None:
    monkeypatch.setattr(folder_follower, "_PATIENCE_S", 0.02)
    value = f"slow-{point}"

    async def main() -> None:
        async with host_of(shared.address, folder) as host:
            async with host.process() as process, host.trial({"/t/a": value.encode()}) as pusher:
                await host.is_back()
                session_id = (await host.report()).session_id
                zxid = await host.give(pusher, TrialStep.CHECK)
                if point != "check":
                    await host.answer(zxid)
                    zxid = await host.give(pusher, TrialStep.SWITCH)
                if point == "pass":
                    await host.answer(zxid)
                    await until(lambda: not any(path.name == "back" for path in folder.rglob("*")))
                else:
                    await until(lambda: value in host.ran(point))
                process.send_signal(number)
                await until(lambda: process.poll() is not None)
            if number == signal.SIGKILL:
                shared.expire(session_id)
            assert host.has() == ("1" if point == "check" or number == signal.SIGTERM else value)

            await host.dialler.cut()
            async with connect(host.address, wait=False, dial=host.dialler.dial) as cut_off:
                command = ["sh", "-c", host.line("command")]
                async with follower(host.writer, cut_off, folder, command=command) as running:
                    await running.says("no server has answered yet")
            host.dialler.mend()
            expected = {"check": ["1"], "pass": ["1", value]}.get(point, ["1", value, "1"])
            assert (host.ran(), host.has()) == (expected, expected[-1])
            async with host.following():
                assert await host.is_back() == ("1", "one", "")

    run(main, "asyncio")


@pytest.mark.parametrize("value", ["1", "bad-health"])
@pytest.mark.parametrize("options", [{}, {"path": "/t/a", "is_file": True}])
def test_an_idle_follower_sends_no_request_while_it_repeats_its_health_check(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any], value: str
) -> None:
    monkeypatch.setattr(applier_states, "REPEAT_S", 0.005)
    monkeypatch.setattr(znode_tracker, "HEAL_INTERVAL_S", 0.005)

    async def main() -> None:
        async with host_of(shared.address, tmp_path, value.encode()) as host, host.following(**options):
            async with host.trial({"/t/a": b"2"}) as pusher:
                await host.passes(pusher)
            await host.is_back()
            await until(lambda: host.ran("health")[-3:] == [value] * 3)
            sent, request, count = [], host.reader._session.request, len(host.ran("health"))

            def counted(opcode: int, *rest: Any, **named: Any) -> Any:
                sent.append(opcode)
                return request(opcode, *rest, **named)

            monkeypatch.setattr(host.reader._session, "request", counted)
            await until(lambda: len(host.ran("health")) > count + 10)
            assert sent == []

    run(main, "asyncio")
