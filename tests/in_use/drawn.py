"""Draws the conditions of a write of many znodes, and plays the user who follows the printed way to go on."""

import posixpath
import random
import re
import shlex
import signal
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple
from unittest import mock

from tests.in_use.ensemble import EnsembleInUse, Layout
from tools.harness.in_use.bystanders import CONFIG, QUEUE
from tools.harness.in_use.laws import Law, Violation
from tools.harness.in_use.stepping import Interruption
from tools.harness.in_use.task import Outcome
from tools.harness.in_use.users import ALICE, ANYONE, BOB, CLERK, SUPER, User
from zkstore.cli.common import finishing
from zkstore.model.acl import DELETE, READ
from zkstore.restoring import executor

_USERS_BY_TOP: Final = {
    "/shop": (SUPER, SUPER, ALICE, CLERK),
    CONFIG: (SUPER, ALICE, CLERK),
    QUEUE: (SUPER, ALICE, CLERK),
    "/blog": (SUPER, BOB, ANYONE),
    "/": (SUPER, SUPER, ALICE, ANYONE),
}
_TOPS: Final = ("/shop",) * 4 + (CONFIG, CONFIG, QUEUE, "/blog", "/")
_SIZES: Final = (Layout(3),) * 3 + (Layout(40),) * 2 + (Layout(9, 250_000),) * 6 + (Layout(1100),)
_TURNS: Final = ("produce", "consume", "report", "recreate", "lock", "watch")
_BUSY_WRITES: Final = 25
"""The programs act before this many of a command's writes, and then only before some, which keeps a seed quick."""

_OF_ANY_COMMAND: Final = (
    Interruption.REQUEST_LOST,
    Interruption.REPLY_LOST,
    Interruption.SESSION_ENDED,
    Interruption.CTRL_C,
)
OF_UNDO_AND_RESTORE: Final = tuple(each for each in Interruption if each not in _OF_ANY_COMMAND)
"""Other commands lose their session instead."""

_PRINTED_COMMAND: Final = re.compile(r"(?:run|make these writes): zkstore (.+)")
_AGAIN: Final = re.compile(r"(?:run it|open the undo) again", re.IGNORECASE)
_NEEDS_MORE_RIGHTS: Final = re.compile("First remove that cause|with logins that have")
_FORBIDDEN: Final = re.compile(r"Insufficient permission : (?P<path>\S+)\nnothing was deleted")
_UNLESS: Final = re.compile(r"again, unless (?P<path>\S+) (?P<state>exists|is gone)")
_STALE_COPY: Final = re.compile(r"delete the copy (\S+),")
_MOVE_BY_HAND: Final = re.compile(
    r"export it, import that file to (?P<target>\S+), and only then delete (?P<top>[\w/]+)"
)

Action = Callable[[], Outcome]


class Conditions(NamedTuple):
    """What a seed draws.

    Attributes:
        top: the subtree to work on.
        turns: the programs that may act between two writes of a command.
        interrupted_write: the number of the write at which the interruption comes.
    """

    seed: int = 0
    user: User = SUPER
    top: str = "/shop"
    layout: Layout = Layout()
    turns: Sequence[str] = ()
    interruption: Interruption | None = None
    interrupted_write: int = 1


def draw(seed: int) -> Conditions:
    """Draw all conditions. Far counters make a run long, so they come with a later interruption."""
    conditions = draw_basics(seed)
    rng = random.Random(f"further conditions {seed}")
    if rng.random() < 0.4:
        conditions = conditions._replace(interruption=rng.choice(OF_UNDO_AND_RESTORE))
    if rng.random() < 0.3:
        layout = conditions.layout._replace(has_far_counters=True)
        conditions = conditions._replace(layout=layout, interrupted_write=rng.randint(1, 16))
    return conditions


def draw_basics(seed: int) -> Conditions:
    """Draw the conditions that the fixed seeds stand for. A change here would give those seeds other meanings."""
    rng = random.Random(f"conditions {seed}")
    top = rng.choice(_TOPS)
    return Conditions(
        seed,
        rng.choice(_USERS_BY_TOP[top]),
        top,
        rng.choice(_SIZES)._replace(inherits_acls=rng.random() < 0.5, has_foreign_child=rng.random() < 0.2),
        rng.sample(_TURNS, rng.randint(1, len(_TURNS))),
        rng.choice([None, None, None, Interruption.SESSION_ENDED, *_OF_ANY_COMMAND]),
        rng.choice([1, 1, 1, 2, 2, 3, 4, 8]),
    )


def printed_command(outcome: Outcome) -> list[str] | None:
    """Return the arguments of the command that the last line advises."""
    found = _PRINTED_COMMAND.search(outcome.last_line)
    return shlex.split(found[1]) if found else None


def _press_ctrl_c(*_: object) -> None:
    signal.raise_signal(signal.SIGINT)


class Operator:
    """A user at work under drawn conditions. `rng` is for the user's own choices."""

    def __init__(self, ensemble: EnsembleInUse, conditions: Conditions) -> None:
        self.ensemble = ensemble
        self.conditions = conditions
        self.user, self.top = conditions.user, conditions.top
        self.rng = random.Random(f"operator {conditions.seed}")
        self._turns_rng = random.Random(f"turns {conditions.seed}")
        self._writes = 0
        ensemble.transcript.append(str(conditions))

    def run(self, *arguments: str) -> Outcome:
        """Run a command, and then what its last line advises."""

        def advised_by(outcome: Outcome) -> Action | None:
            advised = arguments if _AGAIN.search(outcome.last_line) else printed_command(outcome)
            return advised and partial(self.ensemble.run, *advised)

        interruption = self.conditions.interruption
        if interruption in OF_UNDO_AND_RESTORE and arguments[0] not in ("undo", "restore"):
            interruption = Interruption.SESSION_ENDED
        with ExitStack() as patches:
            if interruption is Interruption.SERVER_DIED:
                patches.enter_context(mock.patch.object(finishing, "_WARN_AFTER_S", 0.1))
                patches.enter_context(mock.patch.object(finishing.Writes, "_warn_of_outage", _press_ctrl_c))
                patches.enter_context(mock.patch.object(executor, "_ROLL_BACK_S", 0.1))
            if interruption is Interruption.TERMINAL_LOST:  # If the tests run under nohup, the command would ignore it.
                patches.callback(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, signal.SIG_DFL))
            first = self._disturbed(partial(self.ensemble.run, *arguments), interruption)
        if interruption in (Interruption.KILLED, Interruption.TERMINAL_LOST) and printed_command(first):
            first = self._as_seen_before_the_writes(first)
        return self._go_on(first, advised_by)

    def _as_seen_before_the_writes(self, outcome: Outcome) -> Outcome:
        """Take the advice from what was printed first. The user learns of missing rights by following it."""
        early = _PRINTED_COMMAND.search(outcome.shown_first)
        if early is None:
            self.ensemble.require_none([Violation(Law.TRUTH, "it has written before it said how to finish")])
        self._prepare(outcome)
        return outcome._replace(last_line=early[0])

    def send(self, action: Action) -> Outcome:
        """Do something over HTTP, and then what the reply advises."""

        def advised_by(outcome: Outcome) -> Action | None:
            if by_hand := _MOVE_BY_HAND.search(outcome.last_line):
                return partial(self._move_by_hand, **by_hand.groupdict())
            return action if _AGAIN.search(outcome.last_line) else None

        interruption = self.conditions.interruption
        if interruption in (Interruption.CTRL_C, *OF_UNDO_AND_RESTORE):
            interruption = Interruption.SESSION_ENDED
        return self._go_on(self._disturbed(action, interruption), advised_by)

    def let_programs_act(self) -> None:
        self.ensemble.bystanders.act(*(turn for turn in self.conditions.turns if self._turns_rng.random() < 0.6))

    def _go_on(self, outcome: Outcome, advised_by: Callable[[Outcome], Action | None]) -> Outcome:
        """Follow advice, a while later. It has to finish the task, apart from znodes that it names as left out."""
        if outcome.is_success or advised_by(outcome) is None:
            return outcome
        unless = _UNLESS.search(outcome.last_line)
        if unless and (unless["path"] in self.ensemble.replay.tree) == (unless["state"] == "exists"):
            return outcome._replace(is_success=True)  # Then it claims that all is done.
        self.let_programs_act()
        # What the programs have just done may call for a second piece of advice.
        for _ in range(2):
            if not outcome.is_success and (action := advised_by(outcome)):
                self._prepare(outcome)
                outcome = action()
        if not (outcome.is_success or outcome.has_omissions or self._is_refused_anyway(outcome)):
            self.ensemble.require_none([Violation(Law.TRUTH, "the printed way to go on does not work")])
        return outcome

    def _is_refused_anyway(self, outcome: Outcome) -> bool:
        """Return whether an ACL forbids the whole deletion, so that the interruption has only delayed the refusal."""
        task, tree = self.ensemble.task, self.ensemble.replay.tree
        refused = _FORBIDDEN.search(outcome.text)
        if refused is None or self.user == SUPER or task.own_changes(task.began_zxid):
            return False
        znode, parent = tree[refused["path"]], tree[posixpath.dirname(refused["path"])]
        return not (self.user.perms(znode.acl) & READ and self.user.perms(parent.acl) & DELETE)

    def _prepare(self, outcome: Outcome) -> None:
        """Do what the advice says to do first."""
        task = self.ensemble.task
        if _NEEDS_MORE_RIGHTS.search(outcome.last_line):
            self.user = SUPER
            task.asked = replace(task.asked, user=SUPER)
        if stale := _STALE_COPY.search(outcome.last_line):
            self.ensemble.run("shell", "deleteall", stale[1])

    def _move_by_hand(self, top: str, target: str) -> Outcome:
        file = self.ensemble.request("GET", f"/api/export?path={top}").body
        self.ensemble.preview_request("POST", f"/api/preview/import?path={target}", file)
        imported = self.ensemble.request("POST", f"/api/import?path={target}", file)
        return self.ensemble.run("shell", "deleteall", top) if imported.is_success else imported

    def _disturbed(self, action: Action, interruption: Interruption | None) -> Outcome:
        def before_write() -> Interruption | None:
            self._writes += 1
            if self._writes <= _BUSY_WRITES or self._turns_rng.random() < 0.02:
                self.let_programs_act()
            return interruption if self._writes == self.conditions.interrupted_write else None

        self._writes = 0
        self.ensemble.before_write = before_write
        try:
            return action()
        finally:
            self.ensemble.before_write = lambda: None
