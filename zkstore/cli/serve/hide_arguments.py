"""Overwrites secrets in this process's command line, which every user of the machine can read with `ps`."""

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from zkstore.common import system

_PROCESS: Final = system.OWN_PROCESS  # /proc/self
_ARGUMENTS_FIELD: Final = 48  # arg_start in /proc/PID/stat; the next field is arg_end
_STATE_FIELD: Final = 3  # the first field after the program's name, which is in parentheses and may contain spaces


def hide(secrets: Iterable[str]) -> None:
    """Replace each byte of the secrets with an x. They stay visible if the system does not allow that.

    `sys.argv` is not affected, because the interpreter has its own copy of the arguments.
    """
    with suppress(OSError, ValueError, IndexError):
        fields = (_PROCESS / "stat").read_text(encoding="utf-8", errors="replace").rpartition(") ")[2].split()
        start = int(fields[_ARGUMENTS_FIELD - _STATE_FIELD])
        end = int(fields[_ARGUMENTS_FIELD - _STATE_FIELD + 1])
        with (_PROCESS / "mem").open("r+b", buffering=0) as memory:
            memory.seek(start)
            shown = memory.read(end - start)
            words = shown.split(b"\0")
            for secret in filter(None, map(os.fsencode, secrets)):
                words = [_masked(word, secret) for word in words]
            memory.seek(start)
            memory.write(b"\0".join(words))


def _masked(word: bytes, secret: bytes) -> bytes:
    """Mask the secret if it is the whole argument, or if the argument ends in `=SECRET`."""
    if word == secret or word.endswith(b"=" + secret):
        return word[: len(word) - len(secret)] + b"x" * len(secret)
    return word
