"""The shell's watch commands. Those that set, remove or wait for a watch need a `LiveShell`."""

from __future__ import annotations

from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.shell import formatting, history
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import Command, CommandLine, UsageError, check_path
from zkstore.model.watches import WatchKind
from zkstore.protocol.opcodes import AddWatchMode
lazy from zkstore.cli.shell.live_shell import LiveShell
lazy from zkstore.control.lasting_watch import LastingWatch, Report

_KINDS: Final = {
    "-c": WatchKind.CHILDREN,
    "-d": WatchKind.DATA,
    "-p": WatchKind.PERSISTENT,
    "-r": WatchKind.PERSISTENT_RECURSIVE,
    "-a": WatchKind.ANY,
}


async def _add_watch(shell: LiveShell, line: CommandLine) -> CommandResult:
    name = line.values.get("-m", AddWatchMode.PERSISTENT_RECURSIVE.name)
    mode = AddWatchMode.__members__.get(name.upper())
    if mode is None:
        raise UsageError(f"-m takes {' or '.join(AddWatchMode.__members__)}, not {name}")
    await shell.client.add_watch(check_path(line.word(0)), mode, watch=shell.watch)
    return CommandResult()


async def _removewatches(shell: LiveShell, line: CommandLine) -> CommandResult:
    kinds = [kind for flag, kind in _KINDS.items() if flag in line.flags]
    if len(kinds) > 1:
        raise UsageError(f"only one of {', '.join(_KINDS)} at a time")
    kind = kinds[0] if kinds else WatchKind.ANY
    await shell.client.remove_watches(check_path(line.word(0)), kind, local="-l" in line.flags)
    return CommandResult()


async def _watch(shell: LiveShell, line: CommandLine) -> CommandResult:
    """Print changes until interrupted, even after `printwatches off`."""
    path = check_path(line.word(0))
    is_recursive = "-R" in line.flags
    with_data = "--data" in line.flags
    if history.FROM in line.values:
        await history.watch(shell, line, path)
        return CommandResult()

    def tell(report: Report) -> None:
        if shell.settings.as_json:
            terminal.print_json(formatting.report_value(report, with_data=with_data))
        else:
            terminal.print_text(formatting.report_text(report, with_data=with_data))

    async with shell.renewing_client() as client:
        await LastingWatch(client, path, tell, shell.print_error, is_recursive=is_recursive, with_data=with_data).run()
    return CommandResult()


async def _printwatches(shell: Shell, line: CommandLine) -> CommandResult:
    setting = line.word(0)
    if setting not in ("", "on", "off"):
        raise UsageError("printwatches on|off")
    if setting:
        shell.prints_watches = setting == "on"
        return CommandResult()
    return CommandResult(f"printwatches is {'on' if shell.prints_watches else 'off'}", shell.prints_watches)


COMMANDS = (
    Command(
        "addWatch",
        "[-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - default is PERSISTENT_RECURSIVE",
        _add_watch,
        value_options=("-m",),
        min_words=1,
        max_words=1,
        needs_live_shell=True,
    ),
    Command(
        "removewatches",
        "path [-c|-d|-p|-r|-a] [-l]",
        _removewatches,
        flags=(*_KINDS, "-l"),
        min_words=1,
        max_words=1,
        needs_live_shell=True,
    ),
    Command(
        "watch",
        "[-R] path [--data] [--from zxid|time]",
        _watch,
        flags=("-R", "--data"),
        value_options=(history.FROM,),
        min_words=1,
        max_words=1,
        needs_live_shell=True,
    ),
    Command("printwatches", "on|off", _printwatches, max_words=1, needs_connection=False),
)
