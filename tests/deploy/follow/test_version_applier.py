"""When the command and the health check run: at a start, and once the check has passed."""

from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest
import trio
from trio.testing import MockClock

from zkstore.deploy.follow import notes, programs, version_applier
from zkstore.deploy.follow.applier_states import TABLE, Event, State
from zkstore.deploy.follow.contents import FollowError
from zkstore.deploy.follow.version_applier import Applier, Programs
from zkstore.deploy.follow.versions import Versions
from zkstore.deploy.formats.pushed_versions import PushedVersion

SAMPLES = Path(__file__).parents[3] / "data/samples/folders"
NAME = "1799400000000000000-600-" + "5f0c9a7e31d2b846" * 2


class Machine:
    """Stands for the programs. `results` has those of the next health checks, which otherwise pass."""

    def __init__(self, folder):
        self.folder = folder
        self.boot, self.commands, self.checks, self.results = "first", 0, [], []

    async def run(self, what, _, *, is_quiet=False, **__):
        if what == "the command":
            self.commands += 1
            return
        self.checks.append((anyio.current_time(), is_quiet))
        result = self.results.pop(0) if self.results else "passes"
        if result == "hangs":
            await anyio.sleep_forever()
        if result == "fails":
            raise FollowError("it fails")

    @asynccontextmanager
    async def applier(self, value=b"1", command=("reload",), health="ask"):
        with Versions(self.folder / "live", 0o600) as versions:
            applier = Applier(versions, Programs(command=command, health=health), 0, print)
            await applier.adopt()
            await applier.inherit_command()
            await apply(applier, value)
            yield applier


async def apply(applier, value):
    await applier.update({b"a": value}, "a state")
    await applier.check_inherited()
    await applier.run_command()
    await applier.check_health()


@pytest.fixture
def machine(tmp_path, monkeypatch):
    async def without_thread(function, *arguments):  # The clock would jump while a thread works.
        return function(*arguments)

    found = Machine(tmp_path)
    monkeypatch.setattr(programs, "run", found.run)
    monkeypatch.setattr(notes, "run_digest", lambda command: f"{found.boot} {command}")
    monkeypatch.setattr(version_applier, "in_thread", without_thread)
    return found


def run(main):
    trio.run(main, clock=MockClock(autojump_threshold=0))


def test_each_state_allows_a_switch_and_only_a_switch_follows_a_killed_command():
    assert {TABLE[state, Event.SWITCHED] for state in State} == {State.COMMAND_DUE}
    assert {event for (state, event), after in TABLE.items() if state is State.KILLED is not after} == {Event.SWITCHED}


@pytest.mark.parametrize(("is_in_trial", "times_s"), [(False, [10, 20, 30]), (True, list(range(1, 31)))])
def test_a_passed_health_check_is_repeated_without_output_or_news(machine, is_in_trial, times_s):
    async def main():
        async with machine.applier() as applier:
            applier.is_in_trial = is_in_trial
            with anyio.move_on_after(30.5):
                await applier.keep_checking(lambda: pytest.fail("there is no news"))
        assert machine.checks == [(0, False), *((time_s, True) for time_s in times_s)]

    run(main)


def test_two_failures_in_a_row_count_until_a_check_passes(machine):
    async def main():
        news = []
        async with machine.applier() as applier, anyio.create_task_group() as tasks:
            machine.results = ["fails", "passes", "fails", "fails", "fails"]
            tasks.start_soon(applier.keep_checking, lambda: news.append(anyio.current_time()))
            problems = []
            for time_s in (10.5, 21.5, 22.5, 32.5, 42.5):
                await anyio.sleep_until(time_s)
                problems.append((await applier.check_health()).problem)
            tasks.cancel_scope.cancel()
        assert (problems, news) == (["", "", "it fails", "it fails", ""], [22, 42])

    run(main)


def test_a_switch_cuts_a_repetition_short(machine):
    async def main():
        async with machine.applier() as applier, anyio.create_task_group() as tasks:
            machine.results = ["hangs"]
            tasks.start_soon(applier.keep_checking, print)
            await anyio.sleep(15)
            await apply(applier, b"2")
            await anyio.sleep(11)
            tasks.cancel_scope.cancel()
        assert [time_s for time_s, _ in machine.checks] == [0, 10, 15, 25]

    run(main)


@pytest.mark.parametrize(
    ("options", "boot", "results", "commands"),
    [
        ({}, "first", [], 1),
        ({}, "second", [], 2),
        ({}, "first", ["fails"], 2),
        ({"value": b"2"}, "first", [], 2),
        ({"command": ("restart",)}, "first", [], 2),
        ({"health": None}, "first", [], 2),
    ],
)
def test_a_start_spares_only_a_healthy_service_that_has_had_this_command(machine, options, boot, results, commands):
    async def main():
        async with machine.applier():
            machine.boot, machine.results = boot, list(results)
        async with machine.applier(**options) as applier:
            assert (machine.commands, applier.is_running_the_files) == (commands, True)

    run(main)


def test_a_start_runs_the_command_if_the_last_follower_ended_after_a_switch(machine):
    async def main():
        async with machine.applier() as applier:
            await applier.keep_way_back()
            await applier.update({b"a": b"2"}, "a trial")
            applier.leave_turn()
            await applier.drop_way_back()
        async with machine.applier():
            assert machine.commands == 2

    run(main)


@pytest.mark.parametrize(
    ("name", "note"),
    [
        ("ran-1", notes.Ran(NAME, "0123abcd" * 8)),
        ("good-1", notes.Good(NAME, PushedVersion("3fa9c1", 1_799_400_000_000))),
    ],
)
def test_the_sample_of_each_note_opens_and_a_later_format_counts_as_none(name, note):
    stored = (SAMPLES / name).read_bytes()
    assert (note.decode(stored), note.encode()) == (note, stored)
    assert note.decode(stored.replace(b'"version": 1', b'"version": 2')) is None
    assert note.decode(stored[:-1]) is None
