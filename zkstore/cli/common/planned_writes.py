"""Output and options of the commands that write many znodes: `undo`, `restore`, and the shell's recursive ones."""

from __future__ import annotations

import argparse
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import trio

from zkstore.cli.common import terminal
from zkstore.cli.common.acl_format import acl_text, acl_value
from zkstore.cli.common.screen import data_value, path_text, preview
from zkstore.client.restoring.counters import ADVANCE_MAX
from zkstore.client.restoring.executor import RUN_AGAIN, Outcome
from zkstore.client.restoring.planner import StepVerb, SubtreeWrite
from zkstore.client.restoring.preview import Preview, listed
from zkstore.errors import StorageError, ZkStoreError
from zkstore.model.escaping import escape_line

T = TypeVar("T")


def run(work: Callable[[], Awaitable[T]], way_to_finish: Callable[[], str]) -> T:
    """Run the writes. If they fail halfway, the error's notes tell the user how to finish them.

    `way_to_finish` returns that advice, or "" for a preview, which writes nothing. Ctrl-C raises StorageError. The
    interrupt reaches only the main task, so the connection stays open. `work` can therefore still put back the ACLs
    that it has changed temporarily.
    """

    async def explained() -> T:
        try:
            return await work()
        except (KeyboardInterrupt, BaseExceptionGroup) as interrupt:
            if isinstance(interrupt, BaseExceptionGroup) and not interrupt.subgroup(KeyboardInterrupt):
                raise
            stopped = StorageError("stopped")
            stopped.__notes__ = getattr(interrupt, "__notes__", [])
            # Without a note, the interrupt came before the first write or after the last.
            if not stopped.__notes__ and way_to_finish():
                stopped.add_note(f"the writes so far stay. {RUN_AGAIN}")
            raise stopped from None

    try:
        return trio.run(explained, restrict_keyboard_interrupt_to_checkpoints=True)
    except ZkStoreError as error:
        # The notes contain the general advice `RUN_AGAIN`. Replace it with this command's own advice.
        error.__notes__ = [note.replace(RUN_AGAIN, way_to_finish()) for note in getattr(error, "__notes__", ())]
        raise


def print_preview(command: str, shown: Preview) -> None:
    """Say on stderr whom the writes affect. Call this before the first write."""
    for sentence in shown.sentences:
        terminal.print_error(f"zkstore {command}: {escape_line(sentence)}")


def print_omissions(command: str, outcome: Outcome) -> None:
    """Name on stderr each znode that is left out."""
    for omission in outcome.omissions:
        terminal.print_error(f"zkstore {command}: left out {escape_line(str(omission))}")


def shortfall_text(outcome: Outcome) -> str:
    """Return a suffix for the command's last line that says what was left undone, or "" if everything was done."""
    parts = []
    if outcome.omissions:
        paths = dict.fromkeys(omission.path.encode() for omission in outcome.omissions)
        parts.append(f"left out {terminal.counted(len(paths), 'znode')}: {escape_line(listed(list(paths)))}")
    # Each warning is about a counter of sequential names that was not restored.
    if outcome.warnings:
        parts.append(f"left {terminal.counted(len(outcome.warnings), 'sequence counter')} behind")
    return "".join(f"; {part}" for part in parts)


def shortfall_line(outcome: Outcome) -> str:
    """Return a whole line that says what was left undone, or "" if everything was done."""
    shortfall = shortfall_text(outcome)
    return f"not complete{shortfall}" if shortfall else ""


def effects_value(shown: Preview, outcome: Outcome) -> dict[str, Any]:
    """Convert the preview and the omissions to JSON fields."""
    return {"preview": shown._asdict(), "omissions": [omission._asdict() for omission in outcome.omissions]}


def step_text(step: SubtreeWrite) -> str:
    """Describe a planned write in one line."""
    words = [step.verb.value, path_text(step.path.encode())]
    if step.verb is StepVerb.SET_ACL:
        words.append(acl_text(step.acl))
    elif step.verb in (StepVerb.CREATE, StepVerb.SET):
        words.append(preview(step.data))

    details = []
    if step.verb in (StepVerb.SET, StepVerb.DELETE):
        details.append(f"is {preview(step.was)}")
    if step.version is not None:
        field = "aversion" if step.verb is StepVerb.SET_ACL else "version"
        details.append(f"{field} {step.version}")
    if step.counter:
        details.append(f"sequential names continue at {step.counter}")
    return " ".join(words) + (f"  ({', '.join(details)})" if details else "")


def note_ephemerals(count: int) -> None:
    if count:
        print(f"note: left out {terminal.counted(count, 'ephemeral')}, because ephemerals belong to their sessions")


def step_value(step: SubtreeWrite) -> dict[str, Any]:
    """Convert a planned write to a JSON value."""
    value: dict[str, Any] = {"do": step.verb.value, "path": path_text(step.path.encode()), "version": step.version}
    if step.verb in (StepVerb.CREATE, StepVerb.SET):
        value |= data_value(step.data)
    if step.verb in (StepVerb.SET, StepVerb.DELETE):
        value |= {name.replace("data", "was"): data for name, data in data_value(step.was).items()}
    if step.verb in (StepVerb.CREATE, StepVerb.SET_ACL):
        value["acl"] = acl_value(step.acl)
    if step.counter:
        value["counter"] = step.counter
    return value


def add_advance_max(parser: argparse.ArgumentParser) -> None:
    """Add --advance-max, which bounds the work spent on restoring one counter of sequential names."""
    parser.add_argument(
        "--advance-max",
        type=int,
        default=ADVANCE_MAX,
        metavar="N",
        help=f"advance a counter of sequential names by at most N (default {ADVANCE_MAX:,}); each number costs the"
        " server a create and a delete. A counter that is further behind stays, with a warning and exit code 0",
    )
