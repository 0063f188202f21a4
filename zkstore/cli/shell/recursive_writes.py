"""`setAcl -R`, and a `deleteall` in steps. They need an event loop, so the shell imports this module only for them.

An outline is the list of a subtree's znodes, from which a preview is made. An omission is a znode that the writes
leave out, with the reason.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from zkstore.cli.common import planned_writes
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.terminal import can_redraw, clear_status, counted
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.client.client import Client
from zkstore.common.progress import Progress
from zkstore.errors import BadArgumentsError, ClientError, NoNodeError, NotEmptyError, RequestError, ZkStoreError
from zkstore.model.acl import Acl
from zkstore.model.escaping import escape_line
from zkstore.restoring import executor, preview, rate_limits, recursive, sending
from zkstore.restoring.executor import Outcome
from zkstore.restoring.planner import Plan
lazy from zkstore.cli.shell.live_shell import LiveShell

_DELETE_FAILED: Final = "Failed to delete some node(s) in the subtree!"  # as in zkCli.sh


async def delete_all(shell: Shell, client: Client, top: str, batch: int | None, *, is_dry_run: bool) -> CommandResult:
    """Delete a subtree in txns of at most `batch` deletes, or say what that would do."""
    with _reporting(shell) as progress:
        recursive.check_deletable(client, top)
        if is_dry_run:
            outline = await recursive.read_outline(client, top, progress, with_acls=False)
            return _preview_delete(await rate_limits.with_cautions(client, recursive.plan_delete(outline)))
        try:
            steps = await recursive.list_deletes(client, top, progress)
            for caution in (await rate_limits.with_cautions(client, Plan([], steps))).cautions:
                shell.print_error(f"warning: {escape_line(caution)}")
            outcome = await recursive.delete(client, steps, progress, steps_max=batch or sending.STEPS_MAX, merges=True)
        except NoNodeError:  # zkCli.sh reports a missing `top` in one line.
            raise
        except RequestError as error:
            raise ClientError(f"{_DELETE_FAILED}\n{_error_text(error)}") from error
    if outcome.omissions:
        blocked = formatting.error_line(NotEmptyError(outcome.omissions[0].path))
        raise ClientError(
            f"{_DELETE_FAILED}\n{blocked}\ndeleted {outcome.written:,} of {counted(len(steps), 'znode')}; the"
            f" others got new children meanwhile, and are not deleted. {executor.RUN_AGAIN}, once the writers stop"
        )
    return CommandResult(value=outcome.written)


def _preview_delete(plan: Plan) -> CommandResult:
    summary = f"would delete {counted(len(plan.steps), 'znode')}"
    if plan.omissions:  # Unlike other commands, this one does not skip unreadable znodes.
        summary += " and what you may not read, or nothing if an ACL forbids that"
        plan = plan._replace(omissions=(), cautions=[*plan.cautions, *map(str, plan.omissions)])
    return _dry_run(plan, summary)


async def preview_set_acl(shell: LiveShell, top: str, acl: tuple[Acl, ...]) -> CommandResult:
    """Say what `set_acl` would change."""
    with _reporting(shell) as progress:
        outline = await recursive.read_outline(shell.client, top, progress, with_acls=True)
        plan = recursive.plan_set_acl(shell.client, top, outline, acl)
    return _dry_run(plan, f"would change {counted(len(plan.steps), 'ACL')}")


async def set_acl(shell: LiveShell, top: str, acl: tuple[Acl, ...], version: int, *, shows_stat: bool) -> CommandResult:
    """Give a subtree one ACL. As in zkCli.sh, `version` applies to every znode."""
    with _reporting(shell) as progress:
        stat, outcome = await recursive.set_acl(
            shell.client, top, acl, progress, version=version, version_below=version
        )
    failure = ""
    if outcome.omissions:
        summary = f"set {counted(outcome.written, 'ACL')}{planned_writes.shortfall_text(outcome)}"
        failure = "\n".join([*planned_writes.omission_lines(outcome.omissions), summary])
    text = formatting.stat_block(stat) if shows_stat else None
    return CommandResult(text, formatting.stat_value(stat), failure=failure)


def _dry_run(plan: Plan, summary: str) -> CommandResult:
    shown = preview.of(plan)
    expected = Outcome(len(plan.steps), plan.omissions)
    last_line = f"{summary}{planned_writes.shortfall_text(expected)}; nothing was done"
    text = "\n".join([*planned_writes.preview_lines(shown), *planned_writes.omission_lines(plan.omissions), last_line])
    return CommandResult(text, {"count": len(plan.steps), **planned_writes.effects_value(shown, expected)})


def _error_text(error: ZkStoreError) -> str:
    # zkCli.sh's line for bad arguments would drop the reason.
    line = escape_line(str(error)) if isinstance(error, BadArgumentsError) else formatting.error_line(error)
    return "\n".join([line, *getattr(error, "__notes__", ())])


@contextmanager
def _reporting(shell: Shell) -> Iterator[Progress]:
    """Show the progress on a terminal, and say how far the work got if it fails or is interrupted."""
    try:
        yield progress_to_stderr("zkstore shell") if can_redraw(sys.stderr) else lambda _: None
    except ZkStoreError as error:
        raise ClientError(_error_text(error)) from error
    except BaseException as interrupt:
        for note in getattr(interrupt, "__notes__", ()):
            shell.print_error(f"stopped; {note}")
        raise
    finally:
        clear_status()
