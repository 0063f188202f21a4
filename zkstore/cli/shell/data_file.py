"""Reads a znode's data from a file or from standard input, for the option --file."""

from __future__ import annotations

import os
import stat
from typing import Final

lazy import trio

from zkstore.cli.common.credentials import STDIN_NAMES
from zkstore.cli.shell.shell import Shell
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
    if not name or "\0" in name:
        raise UsageError(f"{FILE} takes the name of a file, or - for standard input")
    if name in STDIN_NAMES and shell.settings.input_use:
        raise UsageError(f"{FILE} {name} needs standard input, which carries {shell.settings.input_use}; name a file")
    if name in STDIN_NAMES and os.isatty(0):
        shell.print_error("type the data, and end it with Ctrl-D")
    shown = "standard input" if name == "-" else escape_line(name)
    try:
        data, mode = await trio.to_thread.run_sync(_content, name, abandon_on_cancel=True)
    except OSError as error:
        raise ClientError(f"{shown}: cannot be read ({error.strerror})") from None
    if len(data) > _BYTES_MAX:
        raise ClientError(f"{shown}: more than {_BYTES_MAX >> 20} MiB is too much for a znode; nothing was written")
    # Ctrl-C also ends the program that fills the pipe. Let it cancel this command before half of the data is stored.
    await trio.sleep(_INTERRUPT_S)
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
