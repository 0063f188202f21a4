"""Overwrites secrets on this process's command line, which every user of the machine can read in `ps`."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from zkstore import system

_PROCESS: Final = system.OWN_PROCESS
_ARGUMENTS_FIELD: Final = 48  # of `stat`, where they begin; the next one is where they end
_STATE_FIELD: Final = 3  # the first one after the program's name, which stands in parentheses and may have blanks


def hide(secrets: Iterable[str]) -> None:
    """Put an x for each of their bytes; where the system does not allow that, they stay to be seen.

    The interpreter has read its arguments by then, and keeps a copy of its own.
    """
    with suppress(OSError, ValueError, IndexError):
        fields = (_PROCESS / "stat").read_text(encoding="utf-8", errors="replace").rpartition(") ")[2].split()
        start, end = map(int, fields[_ARGUMENTS_FIELD - _STATE_FIELD :][:2])
        with (_PROCESS / "mem").open("r+b", buffering=0) as memory:
            memory.seek(start)
            shown = memory.read(end - start)
            words = shown.split(b"\0")
            for secret in filter(None, map(os.fsencode, secrets)):
                words = [_without(word, secret) for word in words]
            memory.seek(start)
            memory.write(b"\0".join(words))


def _without(word: bytes, secret: bytes) -> bytes:
    """A value is a word of its own, or the end of one after an equals sign."""
    if word == secret or word.endswith(b"=" + secret):
        return word[: len(word) - len(secret)] + b"x" * len(secret)
    return word
