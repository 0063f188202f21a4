"""The shell's access to history: `get`, `stat` and `ls` with --at, and `watch` with --from."""

from __future__ import annotations

from contextlib import suppress

from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import CommandLine, UsageError
from zkstore.errors import HistoryError, NoNodeError, RequestError, SessionExpiredError, SessionLostError
from zkstore.model.stat import Stat
lazy from zkstore import time_parsing
lazy from zkstore.cli.shell.live_shell import LiveShell
lazy from zkstore.client.resumable_watch import ResumableWatch

AT = "--at"
FROM = "--from"


async def _zxid(shell: Shell, text: str, path: str) -> int:
    try:
        return await shell.client.history.resolve(time_parsing.with_zone(text))
    except RequestError as error:  # This request has no path, so report the command's path.
        raise type(error)(path) from error


async def _absent_error(shell: Shell, path: str, zxid: int) -> HistoryError | NoNodeError:
    """Return the error for a znode that did not exist at `zxid`, or that is hidden from this client."""
    if (await shell.client.history.facts()).sees_all:
        return NoNodeError(path)
    return HistoryError(
        f"Node does not exist: {path} as of {zxid:#x}. What was deleted or recreated since is shown to the user super"
        " only; see `zkstore manual security`"
    )


def _refuse(line: CommandLine, *flags: str) -> None:
    for flag in flags:
        if flag in line.flags:
            raise UsageError(f"{flag} cannot be combined with {AT}")


async def get(shell: Shell, line: CommandLine, path: str) -> tuple[bytes | None, Stat]:
    """Return the data and Stat at the point given by `--at`."""
    _refuse(line, "-w")
    zxid = await _zxid(shell, line.values[AT], path)
    try:
        return await shell.client.history.get_at(path, zxid)
    except NoNodeError:
        raise await _absent_error(shell, path, zxid) from None


async def stat(shell: Shell, line: CommandLine, path: str) -> Stat | None:
    """Return the Stat at the point given by `--at`."""
    _, past_stat = await get(shell, line, path)
    return past_stat


async def children(shell: Shell, line: CommandLine, path: str) -> tuple[list[str], Stat]:
    """Return the children and Stat at the point given by `--at`."""
    _refuse(line, "-w", "-R")
    zxid = await _zxid(shell, line.values[AT], path)
    try:
        return await shell.client.history.children_at(path, zxid)
    except NoNodeError:
        raise await _absent_error(shell, path, zxid) from None


async def watch(shell: LiveShell, line: CommandLine, path: str) -> None:
    """Print the events since `--from`, then live events until interrupted."""
    if "-R" not in line.flags:
        raise UsageError(f"{FROM} always covers the whole subtree; add -R")
    if "--data" in line.flags:
        raise UsageError(f"{FROM} cannot be combined with --data; `get PATH {AT} ZXID` shows the value of an event")
    after_zxid = await _zxid(shell, line.values[FROM], path)
    if not (await shell.client.history.facts()).sees_all:
        shell.print_error("only the user super sees events of znodes that no longer exist (`zkstore manual security`)")
    async with shell.renewing_client() as client:
        resumable = ResumableWatch(client, path, after_zxid, shell.print_event)
        while True:
            await client.session_lease()
            with suppress(SessionLostError, SessionExpiredError):  # The next run goes on after the last event.
                await resumable.run()
