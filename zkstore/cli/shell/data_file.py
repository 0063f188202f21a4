"""Reads a znode's data from a file or from standard input, for the option --file."""

from __future__ import annotations

import os
import stat
import time
from typing import Final

lazy import trio

from zkstore.cli.common.credentials import STDIN_NAMES
from zkstore.cli.shell.shell import Settings, Shell
from zkstore.cli.shell.syntax import FILE, CommandLine, UsageError, data_of
from zkstore.errors import ClientError
from zkstore.model.escaping import escape_line

# The server's own limit is unknown here. This one only keeps a wrong file or an endless pipe from filling the memory.
_BYTES_MAX: Final = 128 << 20
_READ_BYTES: Final = 1 << 20
_INTERRUPT_S: Final = 0.02


async def data_of_line(shell: Shell, line: CommandLine) -> bytes:
    """Return a command's data: its second word, or the content of its file."""
    return await read(shell, line.values[FILE]) if FILE in line.values else data_of(line.word(1))


async def read(shell: Shell, name: str) -> bytes:
    """Return a file's content. Ctrl-C cancels the wait for a pipe. Raises UsageError and ClientError."""
    content = shell.settings.file_content
    if isinstance(content, ClientError):
        raise content
    if content is not None:
        return content
    if problem := _misuse(shell.settings, name):
        raise UsageError(problem)
    if _is_typed(name):
        shell.print_error("type the data, and end it with Ctrl-D")
    return await trio.to_thread.run_sync(_checked_content, name, abandon_on_cancel=True)


def read_ahead(settings: Settings, name: str) -> bytes | ClientError | None:
    """Read the file of a single command before it connects. Return the outcome, for `Settings.file_content`.

    A pipe may take long, and a session would need an event loop for its pings meanwhile. Return None without reading
    if the name is wrong, or if a user would type the data, and should first learn whether the command can work.
    """
    if _misuse(settings, name) or _is_typed(name):
        return None
    try:
        return _checked_content(name)
    except ClientError as error:
        return error


def _misuse(settings: Settings, name: str) -> str:
    if not name or "\0" in name:
        return f"{FILE} takes the name of a file, or - for standard input"
    if name in STDIN_NAMES and settings.input_use:
        return f"{FILE} {name} needs standard input, which carries {settings.input_use}; name a file"
    return ""


def _is_typed(name: str) -> bool:
    return name in STDIN_NAMES and os.isatty(0)


def _checked_content(name: str) -> bytes:
    shown = "standard input" if name == "-" else escape_line(name)
    try:
        data, mode = _content(name)
    except OSError as error:
        raise ClientError(f"{shown}: cannot be read ({error.strerror})") from None
    if len(data) > _BYTES_MAX:
        raise ClientError(f"{shown}: more than {_BYTES_MAX >> 20} MiB is too much for a znode; nothing was written")
    # Ctrl-C also ends the program that fills the pipe. Let it cancel this command before half of the data is stored.
    if not stat.S_ISREG(mode):
        time.sleep(_INTERRUPT_S)
    is_stream = stat.S_ISFIFO(mode) or (name in STDIN_NAMES and not stat.S_ISREG(mode))
    if not data and is_stream:  # The program before it has failed, or `exec` lacks -i.
        raise ClientError(f"{shown} is empty; nothing was written. For an empty value, give '' instead of {FILE}")
    return data


def _content(name: str) -> tuple[bytes, int]:
    """Return the content, up to its end or beyond the limit, and the file's mode.

    Use no buffer, whose lock an abandoned thread would hold at the exit.
    """
    descriptor = os.dup(0) if name == "-" else os.open(os.path.expanduser(data_of(name)), os.O_RDONLY)  # noqa: PTH111
    try:
        data = bytearray()
        while len(data) <= _BYTES_MAX and (piece := os.read(descriptor, _READ_BYTES)):
            data += piece
        return bytes(data), os.fstat(descriptor).st_mode
    finally:
        os.close(descriptor)
