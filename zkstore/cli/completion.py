"""Completes commands and flags in bash and zsh. On each Tab, the shell runs `zkstore` with the line in a variable."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable

import argcomplete
from argcomplete.lexers import split_line

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
lazy from zkstore.cli.inspect.program import COMMANDS


def print_script(arguments: list[str]) -> int:
    """Print the script that sets up completion. It is the same for bash and zsh."""
    if arguments not in ([], ["bash"], ["zsh"]):
        terminal.print_error('zkstore: --completion is for bash and zsh; use it as eval "$(zkstore --completion)"')
        return 2
    print(argcomplete.shellcode(["zkstore"]))
    return 0


def complete(commands: Iterable[str], run: Callable[[str, list[str]], int]) -> int:
    """Write the completions for the shell's current line.

    To get a command's options, this runs the command with --help. Its parser writes the completions and ends the
    process before it prints that help.
    """
    _, _, _, finished_words, _ = split_line(os.environ["COMP_LINE"], int(os.environ["COMP_POINT"]))
    words = finished_words[1:]  # without the program's name
    if not words:
        _answer(Parser("", ""), skipped_words=0, choices=commands)
    elif words[0] == "inspect" and len(words) == 2:  # After `inspect SOURCE` comes a subcommand.
        _answer(Parser("", ""), 2, COMMANDS)
    elif words == ["help"]:
        _answer(Parser("", ""), 1, commands)
    elif words[0] in commands:
        name = words[0]
        rest = words[1:3] if name == "inspect" else []  # The SOURCE and the subcommand select the parser.
        Parser.before_parsing.append(lambda parser: _answer(parser, 1 + len(rest)))
        run(name, [*rest, "--help-all" if name in ("serve", "observe") else "--help"])
    return 1  # The shell then offers the names of files.


def _answer(parser: Parser, skipped_words: int, choices: Iterable[str] = ()) -> None:
    """Write the completions, and end the process. `parser` does not see the first `skipped_words` after `zkstore`."""
    if choices:
        parser.add_argument("command", choices=list(choices))
    os.environ["_ARGCOMPLETE"] = str(1 + skipped_words)  # This tells argcomplete at which word the arguments begin.
    argcomplete.autocomplete(parser, always_complete_options=False)
