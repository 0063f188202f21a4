"""The hosts' part of `zkstore push`: it runs the trial, waits until they have applied the push, and tells of both."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

import anyio

from zkstore.cli.common import terminal
from zkstore.cli.common.terminal import counted
from zkstore.client import Client, report_reading
from zkstore.deploy.formats.report_table import Arrival
from zkstore.deploy.formats.reports import Report, head_count
from zkstore.deploy.formats.trials import TrialStep
from zkstore.deploy.push import push_sender
from zkstore.deploy.push.push_sender import Prepared, Push
from zkstore.deploy.trial.trial import Trial, TrialOptions, TrialState
from zkstore.deploy.trial.trial_znodes import StoppedError, stop_trials
from zkstore.model import escaping

_NAMED_MAX: Final = 12


@dataclass(slots=True)
class Deploy:
    """What has happened on the hosts so far. Its methods print that as it happens.

    Attributes:
        waves: the names of the followers that were asked to switch.
        problems: why the push has stopped, or has not arrived.
        applied: how many hosts have applied the push, or None if it has not waited for them.
    """

    trial: Trial | None = None
    waves: list[list[str]] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    applied: int | None = None

    @property
    def untried(self) -> list[str]:
        return self.trial.untried if self.trial else []

    async def try_and_write(
        self, client: Client, new_client: Callable[[], Client], push: Push, hosts: TrialOptions
    ) -> Prepared | None:
        """Return the plan that was written or refused, or None after a stop."""
        prepared = None
        async with Trial(client, new_client, push, hosts, self) as self.trial:
            try:
                prepared = await self.trial.run()
            except StoppedError as error:
                self._complain([*error.reasons, "stopped; no file was written"])
            if self.trial.state is TrialState.STOPPED and self.waves:
                stragglers = await self.trial.wait_until_back()
                self._complain(stragglers)
                if back := sum(map(len, self.waves)) - len(stragglers):
                    _say(f"{counted(back, 'host')} went back")
        return prepared

    async def write_at_once(self, client: Client, push: Push) -> Prepared:
        """A write stops a running trial. So must a revert that finds nothing to write, or the trial would undo it."""
        prepared = await push_sender.run(client, push, applies=True)
        if not (prepared.plan.is_refused or push_sender.changes_of(push, prepared)):
            async with push_sender.failing_in_long_outage(client):
                for path in await stop_trials(client, push):
                    self.on_note(f"stopped the trial of another push to {path}")
        return prepared

    def on_note(self, text: str) -> None:
        self.notes.append(text)
        _say(text)

    def on_round(self, step: TrialStep, targets: list[Report]) -> None:
        if step is TrialStep.CHECK:
            _say(f"checking on {counted(head_count(targets), 'host')}")
            return
        names = [each.name for each in targets]
        self.waves.append(names)
        more = f" and {len(names) - _NAMED_MAX:,} more" if names[_NAMED_MAX:] else ""
        _say(f"trying on {', '.join(names[:_NAMED_MAX])}{more}")

    def print_interruption(self) -> None:
        """After Ctrl-C, say what the trial has left behind. The hosts need no pusher to go back."""
        match self.trial and self.trial.state:
            case TrialState.GATHERING | TrialState.QUEUED | TrialState.TRYING:
                way_back = ", and the hosts go back by themselves" if self.waves else ""
                self._complain([f"interrupted; no file was written{way_back}"])
            case TrialState.WRITING:
                self._complain(["interrupted; to see whether it was written, run this again without --apply"])

    async def has_arrived(self, client: Client, push: Push, hosts: TrialOptions) -> bool:
        """Wait until all targets of the group, and enough of them, have applied what the servers hold."""
        arrival = Arrival(late=[f"{push.top} could not be read in time"])
        subtree = None
        with anyio.move_on_after(hosts.timeout_s) as reading:
            subtree = await client.retry(push_sender.read_subtree, client, push)
        if subtree:
            left_s = reading.deadline - anyio.current_time()
            arrival = await report_reading.wait_for_arrival(client, subtree, hosts.group, hosts.count_min, left_s)
        self.applied = arrival.applied
        if arrival.is_success(hosts.count_min):
            _say(f"applied by {counted(arrival.applied, 'follower')}")
            return True
        problems = [*arrival.failed, *arrival.late]
        expected = counted(max(hosts.count_min, arrival.applied + len(problems)), "follower")
        summary = f"the servers have the folder, but {arrival.applied} of {expected} in {hosts.group} applied it"
        self._complain([*problems, *arrival.unrelated, summary])
        return False

    def _complain(self, problems: Iterable[str]) -> None:
        for problem in problems:
            self.problems.append(problem)
            terminal.print_error(f"zkstore push: {escaping.escape_line(problem)}")


def _say(text: str) -> None:
    """Escape the hosts' texts even for a pipe, in which a line feed would forge a line."""
    terminal.print_text(escaping.escape_line(text))
