"""Runs the writes of `undo` and `restore` so that the user can finish them, however they are interrupted."""

import argparse
import math
import signal
import threading
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Final

import trio

from zkstore.cli.common import planned_writes, terminal
from zkstore.cli.common.connecting import client_of
from zkstore.client import Client
from zkstore.client.session.state import SessionState
from zkstore.common.progress import Progress
from zkstore.errors import StorageError
from zkstore.restoring import choices, executor
from zkstore.restoring.executor import Outcome
from zkstore.restoring.planner import Plan

_WARN_AFTER_S: Final = 30.0  # This outlasts an election or a restart.


def repeatable(arguments: list[str], *, without: Collection[str]) -> list[str]:
    """Return the arguments for a printed command, `without` some options and their values, and without a password."""
    kept = []
    words = iter(arguments)
    for word in words:
        name, equals, _ = word.partition("=")
        if name == "--auth":
            kept += ["--auth", "..."]
        if name == "--auth" or name in without:
            if not equals:
                next(words, None)
        elif word == "--":  # The caller appends options, so the paths after this must do without it.
            kept += [f"./{path}" if path.startswith("-") else path for path in words]
        elif word not in ("--json", "--resume"):
            kept.append(word)
    return kept


class Writes:
    """One run of the command `name` against the servers in its options."""

    def __init__(self, name: str, options: argparse.Namespace) -> None:
        self._name = name
        self._options = options
        self._advice = ""

    def run[T](self, work: Callable[[Client], Awaitable[T]]) -> T:
        """Connect, and call `work`. Raises StorageError after Ctrl-C, SIGTERM or SIGHUP.

        A signal stops only `work`, and leaves the connection open, so that temporary ACLs can be taken back.
        """
        try:
            return trio.run(self._run, work, restrict_keyboard_interrupt_to_checkpoints=True)
        except (KeyboardInterrupt, BaseExceptionGroup) as interrupt:
            if isinstance(interrupt, BaseExceptionGroup) and not interrupt.subgroup(KeyboardInterrupt):
                raise
            raise self._stopped(interrupt) from None

    async def execute(self, client: Client, plan: Plan, progress: Progress, *, finish: str, merges: bool) -> Outcome:
        """Make the writes. First print the command line `finish`, because nothing can be printed after `kill -9`."""
        self._advice = f"To finish, run: {finish}"
        if plan.steps and not planned_writes.questions_of(plan, self._options):
            terminal.print_error(f"zkstore {self._name}: if this does not finish, run: {finish}")
        explain = partial(executor.Stop.text, advice=self._advice)
        return await executor.execute(
            client,
            plan,
            progress,
            allowance=planned_writes.allowance_of(self._options),
            spelling=choices.FLAGS,
            merges=merges,
            explain=explain,
        )

    async def _run[T](self, work: Callable[[Client], Awaitable[T]]) -> T:
        failure: BaseException
        async with client_of(self._options.server, self._options) as client, trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_on_signal, nursery.cancel_scope)
            nursery.start_soon(self._watch_connection, client)
            try:
                return await work(client)
            except BaseException as error:  # noqa: BLE001
                # The nursery would wrap the error in a group, or swallow a cancellation with its notes.
                failure = self._stopped(error) if nursery.cancel_scope.cancel_called else error
            finally:
                nursery.cancel_scope.cancel()
        raise failure

    async def _watch_connection(self, client: Client) -> None:
        """Warn of the first long outage. The run waits on, because giving up would leave temporary ACLs behind."""
        with trio.CancelScope() as waiting:
            async for state in client.states():
                is_away = state is SessionState.SUSPENDED
                waiting.relative_deadline = _WARN_AFTER_S if is_away else math.inf
        if waiting.cancelled_caught:
            self._warn_of_outage(client)

    def _warn_of_outage(self, client: Client) -> None:
        terminal.print_error(
            f"zkstore {self._name}: waiting, because no server of {self._options.server} answers ({client.failure})."
            " Start it again. Or press Ctrl-C, and name another member with --to"
        )

    def _stopped(self, interrupt: BaseException) -> StorageError:
        stopped = StorageError("stopped")
        notes = getattr(interrupt, "__notes__", [])
        for note in notes:
            stopped.add_note(note)
        if self._advice and not notes:  # The interrupt came just before the first write, or after the last.
            stopped.add_note(f"the writes so far stay. {self._advice}")
        return stopped


async def _cancel_on_signal(scope: trio.CancelScope) -> None:
    # An ignored signal stays ignored, as under nohup. Only the main thread can receive signals.
    handled = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) is not signal.SIG_IGN]
    if handled and threading.current_thread() is threading.main_thread():
        with trio.open_signal_receiver(*handled) as signals:
            await anext(signals)
            scope.cancel()
