"""The table of all shell commands, the built-in ones such as `help` and `redo`, and the code that runs a command."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, cast
lazy import difflib

from zkstore.cli.shell import access, formatting, help_pages, membership, put, quotas, watches, znodes
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import HISTORY_LINES, Shell
from zkstore.cli.shell.syntax import FILE, Command, CommandLine, UsageError, split
from zkstore.errors import ClientError, ZkStoreError
from zkstore.model.escaping import escape_line
from zkstore.version import VERSION
lazy from zkstore.cli.common import guesses
lazy from zkstore.cli.shell import recipes
lazy from zkstore.cli.shell.live_shell import LiveShell

_SIMILARITY_CUTOFF: Final = 0.7
# What to suggest for commands that do not exist here.
_REPLACEMENTS: Final = {
    "rmr": "deleteall",
    "ls2": "ls -s",
    "leaders": "locks",
    "exists": "stat",
    "cat": "get",
    "mkdir": "create",
    **dict.fromkeys(("del", "remove"), "delete"),
}


async def _connect(shell: LiveShell, line: CommandLine) -> CommandResult:
    await shell.open(line.word(0, shell.servers))
    return CommandResult()


async def _close(shell: LiveShell, line: CommandLine) -> CommandResult:
    await shell.close()
    return CommandResult()


def _search(what: str) -> Command:
    """Return the definition of the command `what`, which is "locks" or "services"."""

    async def search(shell: Shell, line: CommandLine) -> CommandResult:
        return await recipes.search(shell, line, what)

    return Command(
        what, "[path] [--all] [--limit N]", search, flags=("--all",), value_options=("--limit",), max_words=1
    )


async def _quit(shell: Shell, line: CommandLine) -> CommandResult:
    shell.quitting = True
    return CommandResult()


async def _help(shell: Shell, line: CommandLine) -> CommandResult:
    if not line.words:
        return CommandResult(help_pages.overview(COMMANDS), sorted(COMMANDS))
    command = _find_command(shell, [line.word(0)])
    return CommandResult(help_pages.explanation(command), help_pages.explanation_value(command))


async def _version(shell: Shell, line: CommandLine) -> CommandResult:
    return CommandResult(f"ZooKeeper CLI version: zkstore {VERSION}", VERSION)


async def _history(shell: Shell, line: CommandLine) -> CommandResult:
    if line.words:
        hint = _hint(shell, ["history", line.word(0)])
        raise UsageError(f"history lists the shell's last commands. {hint}")
    start = max(0, len(shell.history) - HISTORY_LINES)
    lines = [f"{number} - {entry}" for number, entry in enumerate(shell.history[start:], start)]
    return CommandResult("\n".join(lines), shell.history[start:])


async def _redo(shell: Shell, line: CommandLine) -> CommandResult:
    entry = _entry(shell, line.word(0))
    words = split(entry)
    if words[:1] == ["redo"]:
        raise UsageError("No redoing redos")
    shell.history[-1] = entry
    return await run(shell, words)


def _entry(shell: Shell, number: str) -> str:
    if not number.isdecimal():
        raise UsageError(f"redo takes a command's number, not {number!r}")
    try:
        return shell.history[int(number)]
    except IndexError:
        raise UsageError("Command index out of range") from None


def resolve_redo(shell: Shell, words: list[str]) -> list[str]:
    """Return the command that will actually run: for `redo`, the command that it repeats."""
    if words[0] == "redo" and len(words) == 2:
        with suppress(UsageError):
            return split(_entry(shell, words[1])) or words
    return words


COMMANDS: Final[dict[str, Command]] = {
    command.name: command
    for command in (
        *znodes.COMMANDS,
        put.COMMAND,
        *access.COMMANDS,
        *watches.COMMANDS,
        *quotas.COMMANDS,
        *membership.COMMANDS,
        _search("locks"),
        _search("services"),
        Command("connect", "host:port", _connect, max_words=1, needs_connection=False, needs_live_shell=True),
        Command("close", "", _close, needs_live_shell=True),
        Command("quit", "", _quit, needs_connection=False),
        Command("exit", "", _quit, needs_connection=False),
        Command("help", "[command]", _help, max_words=1, needs_connection=False),
        Command("version", "", _version, needs_connection=False),
        Command("history", "", _history, max_words=1, needs_connection=False),
        Command("redo", "cmdno", _redo, min_words=1, max_words=1, needs_connection=False),
    )
}


def is_offline(words: list[str]) -> bool:
    """Return whether a command can run without a server. The result is True for an unknown command."""
    command = COMMANDS.get(words[0])
    return command is None or not command.needs_connection or help_pages.wants_help(words[1:])


def is_one_shot(words: list[str]) -> bool:
    """Return whether a plain `Shell` can run a command: the command must need neither watches nor an event loop."""
    command = COMMANDS.get(words[0])
    if command is None or help_pages.wants_help(words[1:]):
        return True
    try:
        line = command.parse(words[1:])
    except UsageError:
        return True
    sets_many_acls = command.name == "setAcl" and "-R" in line.flags
    deletes_in_steps = command.name == "deleteall" and bool(line.flags or line.values)
    watches_znodes = "-w" in line.flags or "--data" in line.flags
    return not (command.needs_live_shell or sets_many_acls or deletes_in_steps or watches_znodes)


def file_of(words: list[str]) -> str | None:
    """Return the value of a known command's --file. It is None without that option, and if the usage is wrong."""
    with suppress(UsageError):
        return COMMANDS[words[0]].parse(words[1:]).values.get(FILE)
    return None


def _find_command(shell: Shell, words: list[str]) -> Command:
    name = words[0]
    if name in COMMANDS:
        return COMMANDS[name]
    problem = f"Command not found {escape_line(name)}"
    near = _REPLACEMENTS.get(name) or next((known for known in COMMANDS if known.lower() == name.lower()), None)
    if not near and (hint := _hint(shell, words)):
        raise UsageError(f"{problem}. {hint}")
    near = near or next(iter(difflib.get_close_matches(name, COMMANDS, n=1, cutoff=_SIMILARITY_CUTOFF)), None)
    advice = f"did you mean {near}?" if near else "`help` lists the commands, and `zkstore --help` the other tools"
    raise UsageError(f"{problem}; {advice}")


def _hint(shell: Shell, words: list[str]) -> str:
    """Return zkstore's commands for the task that `words` name, or ""."""
    hint = guesses.for_task(["--server", shell.servers, *words])
    return hint and f"These lines are for your system's shell.\n{hint}"


async def run(shell: Shell, words: list[str]) -> CommandResult:
    """Run one command. Raises UsageError, or any of the client's errors."""
    command = _find_command(shell, words)
    if help_pages.wants_help(words[1:]):
        words = ["help", command.name]
        command = COMMANDS["help"]
    line = command.parse(words[1:])
    if line.note:
        shell.print_error(line.note)
    if command.needs_connection and not shell.is_open:
        raise ClientError("Not connected")
    # A plain `Shell` gets only the commands for which `is_one_shot` is true, and those use nothing of `LiveShell`.
    return await command.run(cast("LiveShell", shell), line)


async def execute(shell: Shell, words: list[str]) -> int:
    """Run one command and print its result. Return 0 for success, 1 for failure, or 2 for wrong usage."""
    try:
        result = await run(shell, words)
    except UsageError as error:
        shell.print_error(str(error))
        return 2
    except ZkStoreError as error:
        shell.print_error(formatting.error_line(error))
        return 1
    shell.print_result(result)
    if result.failure:
        shell.print_error(result.failure)
        return 1
    return 0
