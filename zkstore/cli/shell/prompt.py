"""The interactive prompt, with history and with completion of commands and paths.

prompt_toolkit reads keys in a worker thread, so events can be printed above the prompt in the meantime.
"""

import difflib
import glob
import os
import re
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio
from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.filters import Condition
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.patch_stdout import patch_stdout

from zkstore.cli.common.terminal import on_a_line
from zkstore.cli.shell.commands import COMMANDS
from zkstore.cli.shell.formatting import state_name
from zkstore.cli.shell.live_shell import LiveShell
from zkstore.cli.shell.syntax import FILE, quote_left_open, quoted, split, unfinished_word
from zkstore.errors import ZkStoreError
from zkstore.model.text_paths import child_of, parent_of

COMPLETION_S_MAX = 1.0
"""How long tab completion waits for the server."""


async def read_lines(shell: LiveShell) -> AsyncGenerator[str]:
    """Yield the user's lines until Ctrl-D. Ctrl-C discards the line. Enter does not end it while a quote is open."""
    session: PromptSession[str] = PromptSession(
        history=open_history(),
        completer=CommandCompleter(shell),
        complete_while_typing=False,
        multiline=Condition(lambda: bool(quote_left_open(get_app().current_buffer.text))),
        prompt_continuation="> ",
    )
    print("Welcome to ZooKeeper! `help` lists the commands, Tab completes, Ctrl-D ends.", flush=True)
    while True:
        prompt = f"[zk: {shell.servers}({state_name(shell.state)}) {len(shell.history)}] "
        try:
            with patch_stdout(raw=True):  # Prints events above the prompt.
                line = await trio.to_thread.run_sync(session.prompt, prompt, abandon_on_cancel=True)
        except KeyboardInterrupt:
            continue
        except EOFError:
            return
        yield line


class CommandCompleter(Completer):
    """Completes command names, a command's options, and znode paths."""

    def __init__(self, shell: LiveShell) -> None:
        self._shell = shell

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """Yield the completions. This runs in the prompt's thread."""
        before, quote, word = unfinished_word(document.text_before_cursor)
        for candidate in self._candidates(before.split(), word):
            if candidate.startswith(word) and (text := quoted(candidate, quote)):
                yield Completion(text, start_position=-len(quote + word), display=on_a_line(candidate))

    def _candidates(self, before: list[str], word: str) -> list[str]:
        if not before:
            return sorted(COMMANDS)
        if before[-1] == FILE:
            names = sorted(glob.glob(f"{glob.escape(word)}*"))  # noqa: PTH207 (Path would drop a leading "./")
            return [f"{name}/" if os.path.isdir(name) else name for name in names]  # noqa: PTH112 (this never raises)
        command = COMMANDS.get(before[0])
        if word.startswith("-") and command is not None:
            return sorted((*command.flags, *command.value_options, *command.list_options))
        if not word.startswith("/"):
            return []
        parent = parent_of(word)
        return [child_of(parent, name) for name in trio.from_thread.run(self._children, parent)]

    async def _children(self, path: str) -> list[str]:
        with trio.move_on_after(COMPLETION_S_MAX):
            try:
                return await self._shell.client.children(path)
            except ZkStoreError:
                return []
        return []


# --- the history file, which omits lines that may contain a password ----------------------------------

_SIMILARITY_CUTOFF: Final = 0.75
_SECRET: Final = re.compile(
    r"add\W?auth"  # anywhere in the line, because pasted lines may be joined
    r"|\b(?:digest|sasl|auth)[\s:]+\S+:\S"  # "digest bob:pw" after a misspelt command, in an ACL, or in a flag
    r"|passw|passphrase|pasword|secret|token|credential",
    re.IGNORECASE,
)


def holds_secret(line: str) -> bool:
    """Return whether a line may contain a password. A false positive only means that the line is not saved."""
    if _SECRET.search(line):
        return True
    name = next(iter(split(line)), "").lower()
    is_command = name in map(str.lower, COMMANDS)
    return not is_command and bool(difflib.get_close_matches(name, ["addauth"], cutoff=_SIMILARITY_CUTOFF))


def open_history() -> History:
    """Open the history file, or fall back to an in-memory history."""
    try:
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "zkstore"
        path = state / "shell_history"
        state.mkdir(parents=True, exist_ok=True)
        path.touch(mode=0o600)
        with suppress(PermissionError):  # The file may belong to another user, yet be writable.
            path.chmod(0o600)
        path.open("a+b").close()  # prompt_toolkit would fail only at the first prompt.
    except OSError, RuntimeError:  # RuntimeError: the user has no home directory.
        return InMemoryHistory()
    return _History(path)


class _History(FileHistory):
    def store_string(self, string: str) -> None:
        """Save a line unless it may contain a password. Either way, it can be recalled until the shell exits."""
        if not holds_secret(string):
            super().store_string(string)
