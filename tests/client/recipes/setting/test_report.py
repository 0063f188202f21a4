"""Settings with `report`: how they show among the hosts, and what they answer in a trial."""

import subprocess
import sys
import tomllib
from dataclasses import dataclass

import anyio
import pytest

from tests.client.recipes.mirror_servers import address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import Dialler, run
from tests.client.recipes.offering import give_turn, offer, push, reports
from tests.waiting import DEADLINE_S, until
from zkstore.client import READ_ACL, connect, report_reading
from zkstore.deploy.formats import trials
from zkstore.deploy.formats.reports import Verdict
from zkstore.deploy.formats.trials import Change, TrialStep
from zkstore.errors import BadArgumentsError

# ruff: noqa: F811


@dataclass
class Limits:
    visitors: int = 1


async def shows(client, *wanted):
    """Wait until the hosts of /t have these states and versions, and return their lines."""
    async with report_reading.watch(client, "/t", "/hosts") as tables:
        while True:
            lines = (await anext(tables)).lines()
            if [(line.state.value, line.version) for line in lines] == list(wanted):
                return lines


async def answers(writer, changes, count=1):
    """Offer the changes to `count` members, and return their answers."""

    async def have(condition):
        found[:] = await reports(writer)
        return len(found) == count and all(map(condition, found))

    found = []
    await until(lambda: have(lambda report: report.session_id))
    await offer(writer, changes)
    for report in found:
        await give_turn(writer, report.id, TrialStep.CHECK)
    await until(lambda: have(lambda report: report.answer))
    given = [report.answer for report in found]
    for name in await writer.children(trials.place_of("/hosts")):
        await writer.delete(f"/hosts/trials/{name}")
    await until(lambda: have(lambda report: report.answer is None))
    return given


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_program_shows_what_it_runs_until_it_closes_the_setting(address, backend, caplog):
    async def main():
        async with clients(address) as (writer, reader, _):
            await push(writer, "/t", {})
            async with reader.setting("/t/a", int, default=0, report="/hosts"):
                await shows(writer, ("current", ""))
                await push(writer, "/t", {"a": b"1"}, "one")
                await until(lambda: runs(writer, "one"))
                await push(writer, "/t", {"a": b"s3cret"}, "two")
                (line,) = await shows(writer, ("failed", "one"))
                assert line.problem == "the program rejects the stored value (ValueError; its log has the reason)"
                await writer.set("/t/a", b"3")
                await shows(writer, ("current", "two (edited)"))
                await writer.delete("/t/a")
                await shows(writer, ("current", ""))
            await shows(writer)

    run(main, backend)
    assert [each.getMessage() for each in caplog.records if "s3cret" not in each.getMessage()] == []


async def runs(client, label):
    return [report.runs and report.runs.label for report in await reports(client)] == [label]


@pytest.mark.parametrize(
    ("kind_of_value", "options", "stored", "offered", "verdict"),
    [
        (int, {}, b"1", b"2", Verdict.PASSED),
        (int, {}, b"1", b"s3cret", Verdict.FAILED),
        (int, {"default": 0}, b"1", b"", Verdict.FAILED),
        (int, {"default": 0}, None, b"", Verdict.PASSED),
        (int, {"default": 0}, None, Change.FOLDER, Verdict.FAILED),
        (int, {"default": 0}, b"1", Change.GONE, Verdict.PASSED),
        (int, {}, b"1", Change.GONE, Verdict.FAILED),
        (str, {"validate": lambda text: text != "s3cret"}, b"1", b"s3cret", Verdict.FAILED),
        (Limits, {"parse": tomllib.loads}, b"visitors = 5", b"visitors = 6", Verdict.PASSED),
        (Limits, {"parse": tomllib.loads}, b"visitors = 5", b"visitors = s3cret", Verdict.FAILED),
        (Limits, {}, b'{"visitors": 5}', b'{"s3cret": 6}', Verdict.FAILED),
    ],
)
def test_a_program_judges_an_offer_as_it_will_the_write_but_keeps_its_value(
    shared, kind_of_value, options, stored, offered, verdict
):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await push(writer, "/t", {} if stored is None else {"a": stored})
            async with reader.setting("/t/a", kind_of_value, report="/hosts", **options) as setting:
                before = setting.value
                (answer,) = await answers(writer, {"/t/a": offered})
                assert (answer.verdict, answer.was_failing) == (verdict, False)
                assert "s3cret" not in answer.reason
                assert (setting.value, setting.error) == (before, None)
                if offered is Change.GONE:
                    await writer.delete("/t/a")
                elif offered is Change.FOLDER:
                    await push(writer, "/t/a", {})
                else:
                    await push(writer, "/t", {"a": offered})
                await setting.sync()
                assert (setting.error is None) == (verdict is Verdict.PASSED)

    run(main)


def test_a_program_says_if_it_was_failing_and_vouches_for_no_other_file(shared):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await push(writer, "/t", {"a": b"bad"})
            async with reader.setting("/t/a", int, default=0, report="/hosts"):
                (mend,) = await answers(writer, {"/t/a": b"2"})
                (other,) = await answers(writer, {"/t/a/below": b"2"})
            assert (mend.verdict, mend.was_failing, other.verdict) == (Verdict.PASSED, True, Verdict.ABSTAINS)

    run(main)


def test_a_program_counts_again_in_its_next_session(shared):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await push(writer, "/t", {"a": b"1"}, "one")
            async with reader.setting("/t/a", int, report="/hosts"):
                await shows(writer, ("current", "one"))
                shared.expire(reader.session_id)
                await writer.sync()
                await shows(writer, ("current", "one"))
                assert [each.session_id for each in await reports(writer)] == [reader.session_id]
                assert (await answers(writer, {"/t/a": b"2"}))[0].verdict is Verdict.PASSED

    run(main)


def test_a_program_that_starts_from_its_cache_in_an_outage_knows_its_version(shared, tmp_path):
    async def main():
        options = {"cache": tmp_path / "cache", "report": "/hosts"}
        async with clients(shared.address) as (writer, reader, _):
            await push(writer, "/t", {"a": b"1"}, "one")
            async with reader.setting("/t/a", int, **options):
                await until(lambda: runs(writer, "one"))
            await shows(writer)
            await push(writer, "/t", {"a": b"bad"}, "two")
            dialler = Dialler()
            await dialler.cut()
            async with (
                connect(str(reader._servers), wait=False, dial=dialler.dial) as client,
                client.setting("/t/a", int, **options) as setting,
            ):
                assert setting.is_cached
                dialler.mend()
                await shows(writer, ("failed", "one"))

    run(main)


def test_a_group_that_refuses_the_report_is_only_logged(shared, caplog):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await writer.create("/hosts", acl=READ_ACL)
            async with reader.setting("/a", int, default=0, report="/hosts") as setting:
                await until(lambda: "the setting of /a cannot report in /hosts" in caplog.text)
                await setting.set(1)
                assert setting.value == 1

    run(main)


def test_a_program_with_a_login_reports_once_its_znode_turns_out_to_be_open(shared, caplog, monkeypatch):
    async def main():
        async with clients(shared.address) as (writer, reader, _):
            await reader.add_auth("digest", b"web:pw")
            async with reader.setting("/a", int, default=0, report="/hosts"):
                await until(lambda: "the setting of /a cannot report in /hosts" in caplog.text)
                assert await writer.exists("/hosts") is None
                await writer.create("/a", b"1")
                await until(lambda: reports(writer))

    monkeypatch.setattr("zkstore.client.recipes.deploy_target._REFUSED_RETRY_S", 0.05)
    run(main)


def test_a_wrong_group_is_refused_at_once(shared):
    async def main():
        async with connect(shared.address) as client:
            with pytest.raises(BadArgumentsError, match="does not begin with a slash"):
                client.setting("/a", int, report="hosts")
            with pytest.raises(TypeError, match="report is the path of a group"):
                client.setting("/a", int, report=True)

    run(main)


WORKERS = """
import os, sys
from zkstore.client import connect_blocking

client = connect_blocking(sys.argv[1], wait=False).open()
setting = client.setting("/t/a", int, default=0, validate=lambda count: count < 9, report="/hosts").open()
pid = os.fork()
setting.value
sys.stdin.read()
if pid:
    os.wait()
client.close()
"""


def test_a_blocking_program_and_its_forked_worker_each_answer_but_count_once(shared):
    async def main():
        async with clients(shared.address) as (writer, _, _):
            await push(writer, "/t", {"a": b"1"}, "one")
            command = [sys.executable, "-W", "ignore", "-c", WORKERS, str(writer._servers)]
            async with await anyio.open_process(command) as program:
                assert [each.verdict for each in await answers(writer, {"/t/a": b"10"}, 2)] == [Verdict.FAILED] * 2
                assert (await report_reading.read_table(writer, "/t", "/hosts")).head_count == 1
                await program.stdin.aclose()
                logged = b"".join([part async for part in program.stderr]).decode()
            refusal = "the offered value of /t/a is invalid: validate refuses 10; the setting refuses that push\n"
            assert (program.returncode, logged) == (0, refusal * 2)

    run(main)


def test_a_setting_without_a_report_does_not_import_its_code(shared):
    program = (
        "import sys; from zkstore.client import connect_blocking\n"
        "with connect_blocking(sys.argv[1]) as client, client.setting('/none', int, default=0):\n"
        "    print([name for name in sys.modules if name.endswith(('_report', '.deploy_target', '.pushed_versions'))])"
    )
    command = [sys.executable, "-c", program, shared.address]
    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "[]\n"
