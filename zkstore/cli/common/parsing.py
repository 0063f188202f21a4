"""How every command takes its arguments.

A mistyped argument gets two lines: how the command is called, and what is wrong. All the rest is for `--help`.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

_ALIKE: Final = 0.7

_HABITS: Final = {
    **dict.fromkeys(("p", "port"), ("--client-port", "--server")),
    **dict.fromkeys(("d", "dir", "data", "directory", "datadir"), ("--data-dir",)),
    **dict.fromkeys(("bind", "listen", "address", "ip"), ("--client-host", "--server")),
    **dict.fromkeys(("s", "host", "hosts", "servers", "endpoints", "zookeeper"), ("--server",)),
    **dict.fromkeys(("v", "vv", "verbose", "debug", "q", "quiet"), ("--log-level",)),
    **dict.fromkeys(("n", "nodes", "cluster", "replicas"), ("--ensemble", "--limit")),
    **dict.fromkeys(("http-port", "web-port"), ("--admin-port",)),
    **dict.fromkeys(("user", "password"), ("--auth",)),
    **dict.fromkeys(("f", "overwrite"), ("--force",)),
    "ssl": ("--tls",),
}
"""Options of other programs, and zkstore's that do the same: the first one that a command has is suggested."""

_NOT_OPTIONS: Final = {
    **dict.fromkeys(("V", "v", "version"), ("", "`zkstore --version` prints the version")),
    **dict.fromkeys(("c", "f", "conf", "config"), ("config", "name the file without an option")),
    **dict.fromkeys(("s", "p", "server", "host", "port"), ("servers", "name HOST:PORT without an option")),
    **dict.fromkeys(
        ("daemon", "detach"), ("config", "it stays in the foreground; use systemd, or end the line with &")
    ),
}
"""Where no option does it: the argument that a command must have for the advice to fit, and the advice."""


class Parser(argparse.ArgumentParser):
    """The parser of `zkstore COMMAND`. `usage` is what follows the command's name in its usage line; by default
    everything that must be given, and `[options]`."""

    def __init__(self, command: str, description: str, *, epilog: str | None = None, usage: str | None = None) -> None:
        super().__init__(
            prog=f"zkstore {command}",
            description=description,
            epilog=epilog,
            formatter_class=argparse.RawDescriptionHelpFormatter,
            allow_abbrev=False,
        )
        self._short_usage = usage
        self.options_by_key = {"dataLogDir": "--log-directory"}
        """The option to suggest when the user types a zoo.cfg key as an option."""

    def add_log_directory(self) -> None:
        """`--log-directory`: for a log on a disk of its own."""
        self.add_argument(
            "--log-directory",
            type=Path,
            metavar="DIR",
            help="the directory of the txn log, if it is separate (dataLogDir)",
        )

    def add_json(self) -> None:
        self.add_argument("--json", action="store_true", help="print JSON, for programs")

    def parse(self, arguments: Sequence[str]) -> argparse.Namespace:
        """The options, which may stand between the arguments. Wrong ones end the process with exit code 2."""
        self._short_usage = self._short_usage or self._needed()
        arity = [action.nargs for action in self._actions if not action.option_strings]
        # Else an argument that may be left out would count as left out where an option stands before it.
        known = self.parse_known_intermixed_args if arity[1:] == ["?"] or arity == ["*"] else self.parse_known_args
        options, unknown = known(arguments)
        if unknown:
            self.error(self._unknown(unknown[0]))
        return options

    def error(self, message: str) -> NoReturn:
        """Print the usage line and then the error, which is best seen last; exit."""
        self.exit(2, f"{self.format_usage().rstrip()}; --help tells all\n{self.prog}: {message}\n")

    def format_usage(self) -> str:
        return f"usage: {self.prog} {self._short_usage or self._needed()}\n"

    def format_help(self) -> str:
        """The whole page, which begins with that line."""
        self.usage = self.format_usage().removeprefix("usage: ").rstrip().replace("%", "%%")
        return super().format_help()

    def _needed(self) -> str:
        words = [word for action in self._actions if (word := _word(action))]
        return " ".join([*words, "[options]"])

    def _unknown(self, word: str) -> str:
        if not word.startswith("-"):
            return f"{word!r} is one argument too many"
        import difflib  # only needed after a typing error

        name = word.partition("=")[0]
        bare = name.lstrip("-")
        known = self._option_string_actions
        candidates = (self.options_by_key.get(bare, ""), f"--{bare}", *_HABITS.get(bare, ()))
        near = [each for each in candidates if each in known]
        argument, advice = _NOT_OPTIONS.get(bare, (None, ""))
        if not near and argument in ("", *(action.dest for action in self._actions)):
            return f"there is no option {name}; {advice}"
        near = near or difflib.get_close_matches(name, known, n=1, cutoff=_ALIKE)
        return f"there is no option {name}" + (f"; did you mean {near[0]}?" if near else "")


def _word(action: argparse.Action) -> str | None:
    """How the usage line has it; None for what may be left out by a flag."""
    name = action.metavar if isinstance(action.metavar, str) else action.dest.upper()
    if action.option_strings:
        return f"{action.option_strings[0]} {name}" if action.required else None
    return f"[{name}]" if action.nargs in ("?", "*") else name


# --- numbers ------------------------------------------------------------------------------------------


def positive(word: str) -> int:
    """1 or more. Raises ArgumentTypeError."""
    return _at_least(1, word)


def non_negative(word: str) -> int:
    """0 or more. Raises ArgumentTypeError."""
    return _at_least(0, word)


def _at_least(least: int, word: str) -> int:
    try:
        number = int(word)
    except ValueError:
        number = least - 1
    if number < least:
        raise argparse.ArgumentTypeError(f"{word!r} is no whole number from {least} on")
    return number
