"""The optional compiled passes. Each takes the plain part of a batch, and leaves the rest to Python.

    sockets.c    receives from all ready clients, and sends to all
    requests.c   answers gets; proposes or forwards sets and creates
    segment.c    encodes a segment's txns
    commit.c     applies sets and creates, answers them, and sums up the digest

Python does the same where they are not built or are switched off, and is the truth: a pass leaves every slot, dict and
output as Python would. If you change one side, change the other; `tests/quick/` compares them.
"""

from __future__ import annotations

import zlib
from enum import StrEnum
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zkstore.quick._passes import Passes


class ExtensionState(StrEnum):
    """Whether a server uses the extension, and why not. Metrics and `zkstore status --json` show these values."""

    USED = "used"
    SWITCHED_OFF = "switched_off"
    NOT_BUILT = "not_built"
    STALE = "stale"
    BROKEN = "broken"


_AGAIN: Final = (  # pip and uv would reuse the wheel that they have built before.
    "install zkstore again without the cache (pip install --force-reinstall --no-cache-dir; for uv, first"
    " uv cache clean zkstore)"
)
MEANINGS: Final = {
    ExtensionState.USED: "with the C extension",
    ExtensionState.SWITCHED_OFF: "in Python alone: the C extension is switched off (zkstore.compiled)",
    ExtensionState.NOT_BUILT: "in Python alone: the C extension is not built; it needs Linux and a Python with the"
    " GIL. For more speed there, install gcc and Python's headers (Debian: apt install gcc libc6-dev python3-dev), then"
    f" {_AGAIN}",
    ExtensionState.STALE: f"in Python alone: the C extension is stale, built from other sources; {_AGAIN}",
    ExtensionState.BROKEN: f"in Python alone: the C extension cannot be loaded; {_AGAIN}",
}
"""Each continues the words "it runs"."""

passes: Passes | None = None
"""The extension, if it is built and fits the Python beside it."""

error = ""
"""What the loader or the extension said when it was refused."""

_why_absent = ExtensionState.NOT_BUILT


def state(*, is_wanted: bool) -> ExtensionState:
    """Of a server whose setting `compiled` is `is_wanted`."""
    if not is_wanted:
        return ExtensionState.SWITCHED_OFF
    return _why_absent if passes is None else ExtensionState.USED


def bind(**names: object) -> None:
    """Show the passes classes and constants, before any server starts. If they do not fit, Python runs alone."""
    try:
        if passes is not None:
            passes.bind(**names)
    except TypeError as refusal:
        _refuse(ExtensionState.STALE, str(refusal))


def _refuse(why: ExtensionState, said: str = "") -> None:
    global passes, error, _why_absent
    passes, error, _why_absent = None, said, why


def _load() -> None:
    global passes
    try:
        passes = found = import_module(f"{__name__}._passes")
        sources = sorted(Path(__file__).parent.glob("[!.]*.[ch]"))
        if found.source_crc != zlib.crc32(b"".join(path.read_bytes() for path in sources)):
            _refuse(ExtensionState.STALE)
    except ModuleNotFoundError:
        _refuse(ExtensionState.NOT_BUILT)
    except Exception as failure:  # noqa: BLE001 - A foreign binary can raise anything, and Python does not need it.
        _refuse(ExtensionState.BROKEN, str(failure))


_load()
