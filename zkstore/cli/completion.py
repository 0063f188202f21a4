"""Completes commands and flags in bash and zsh. On each Tab, the shell runs `zkstore` with the line in a variable."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable

import argcomplete
from argcomplete.lexers import split_line

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser


def print_script(arguments: list[str]) -> int:
    """Print the code that makes a shell ask. It is the same for both shells."""
    if arguments not in ([], ["bash"], ["zsh"]):
        terminal.print_error('zkstore: --completion is for bash and zsh; use it as eval "$(zkstore --completion)"')
        return 2
    print(argcomplete.shellcode(["zkstore"]))
    return 0


def complete(commands: Iterable[str], run: Callable[[str, list[str]], int]) -> int:
    """Answer the shell. A command is only ever run for its help, and its parser answers before it prints that."""
    words = split_line(os.environ["COMP_LINE"], int(os.environ["COMP_POINT"]))[3][1:]
    if not words:
        _answer(Parser("", ""), 0, commands)
    elif words[0] == "inspect" and len(words) == 2:
        from zkstore.cli.inspect.program import COMMANDS

        _answer(Parser("", ""), 2, COMMANDS)
    elif words == ["help"]:
        _answer(Parser("", ""), 1, commands)
    elif words[0] in commands:
        name, *rest = words[: 3 if words[0] == "inspect" else 1]
        Parser.before_parsing.append(lambda parser: _answer(parser, 1 + len(rest)))
        run(name, [*rest, "--help-all" if name in ("serve", "observe") else "--help"])
    return 1  # The shell then offers the names of files.


def _answer(parser: Parser, skipped_words: int, choices: Iterable[str] = ()) -> None:
    """Write the completions, and end the process."""
    if choices:
        parser.add_argument("command", choices=list(choices))
    os.environ["_ARGCOMPLETE"] = str(1 + skipped_words)
    argcomplete.autocomplete(parser, always_complete_options=False)
