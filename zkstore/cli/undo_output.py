"""Prints the preview and the result of `zkstore undo`, for every kind of login."""

import argparse
from contextlib import suppress
from typing import Any, Final

from zkstore.cli.common import finishing, planned_writes, terminal
from zkstore.cli.common.data_difference import data_difference
from zkstore.cli.common.screen import path_text, preview
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import path_of
from zkstore.client import Client, report_reading
from zkstore.deploy.formats.pushed_versions import Listings
from zkstore.errors import ZkStoreError
from zkstore.history.undo_preview import UndoPreview
from zkstore.model import zxid as zxids
from zkstore.model.text_paths import parent_of
from zkstore.restoring.executor import Outcome
from zkstore.restoring.planner import StepVerb, SubtreeWrite
from zkstore.restoring.preview import Preview, listed

_FILES_READ_MAX: Final = 1000


def print_effects(options: argparse.Namespace, shown: UndoPreview) -> None:
    """Say on stderr whom the writes affect. With --apply, call this before the first write."""
    planned_writes.print_preview("undo", _effects(options, shown))
    terminal.print_warnings("undo", shown.warnings)


def _effects(options: argparse.Namespace, shown: UndoPreview) -> Preview:
    cautions = [] if options.apply else planned_writes.first_choices(shown.questions)
    cautions += shown.effects.cautions
    if shown.kept_acls and options.acl_choice is not None:
        cautions.append(f"today's ACL stays on {listed([path.encode() for path in shown.kept_acls])}")
    return shown.effects._replace(cautions=cautions)


def print_result(options: argparse.Namespace, shown: UndoPreview, outcome: Outcome, command: str) -> int:
    """Print the writes and what became of them, and return the exit code. `command` makes a preview's writes."""
    next_command = command if shown.step_count and not options.apply else None
    if options.json:
        terminal.print_json(_value(options, shown, outcome, next_command), indent=2, is_ascii=True)
    else:
        _print_steps(options, shown)
    if not options.apply:
        print_effects(options, shown)
    planned_writes.print_omissions("undo", outcome)
    terminal.print_warnings("undo", outcome.warnings)
    if not options.json:
        _print_summary(options, shown, outcome, next_command)
        if options.apply:
            _advise_on_push(options, shown)
    return 1 if options.apply and outcome.omissions else 0


def _print_steps(options: argparse.Namespace, shown: UndoPreview) -> None:
    if options.is_last_change:
        path = path_text(path_of(options.subtree))
        terminal.print_text(f"the last change at or below {path} is --txn {zxids.text(shown.until_zxid)}")
    planned_writes.print_steps(shown.steps, is_preview=not options.apply)
    if more := shown.step_count - len(shown.steps):
        print(f"and {counted(more, 'more write')}")


def _print_summary(options: argparse.Namespace, shown: UndoPreview, outcome: Outcome, command: str | None) -> None:
    if not shown.step_count:
        done = "nothing was done" if outcome.omissions else "nothing to do"
    else:
        done = "done" if options.apply else "nothing was done"
    print(f"back to {zxids.text(shown.back_to_zxid)}: {counted(outcome.written, 'write')}: {done}")
    planned_writes.note_ephemerals(shown.ephemerals)
    if shortfall := planned_writes.shortfall_line(outcome):
        terminal.print_text(shortfall)
    if command:
        terminal.print_text(f"to make these writes: {command}")
    if options.is_last_change and not shown.step_count and not outcome.omissions:
        print('to undo an earlier change, name the znode itself, or add a time, such as --since "10m ago"')


def _advise_on_push(options: argparse.Namespace, shown: UndoPreview) -> None:
    """After the undo of an edit, a file may have its pushed value again, but no listing shows that."""
    paths = {step.path for step in shown.steps[:_FILES_READ_MAX] if step.verb is StepVerb.SET}
    files = [path for path in paths if parent_of(path) not in paths]  # An undone push must not come back.

    async def advise(client: Client) -> None:
        await client.sync()
        znodes = await report_reading.read_each(client, {*files, *map(parent_of, files)})
        listings = Listings(znodes)
        if zxid := max(
            (znodes[each].stat.mzxid for each in files if each in znodes and listings.is_listed_file(each)), default=0
        ):
            print(f"to let a push replace this write, and all earlier edits, add --overwrite {zxids.text(zxid)} to it")

    if files:
        with suppress(ZkStoreError):  # Push offers the same when it refuses.
            finishing.Writes("undo", options).run(advise)


def _value(options: argparse.Namespace, shown: UndoPreview, outcome: Outcome, command: str | None) -> dict[str, Any]:
    return {
        "back_to": zxids.text(shown.back_to_zxid),
        "steps": [planned_writes.step_value(step) | {"difference": _difference(step)} for step in shown.steps],
        "step_count": shown.step_count,
        "ephemerals_left_out": shown.ephemerals,
        "is_applied": options.apply,
        "command": command,
        "warnings": [*shown.warnings, *outcome.warnings],
        **planned_writes.effects_value(_effects(options, shown), outcome),
    }


def _difference(step: SubtreeWrite) -> list[str]:
    if step.verb is StepVerb.SET:
        return list(data_difference(step.was, step.data, None))
    return [f"{sign} {preview(data)}" for sign, data in (("-", step.was), ("+", step.data)) if data]
