"""The optional C extension. Each function handles the common cases in a batch, and leaves the rest to Python.

    sockets.c    receives from all ready clients, and sends to them
    requests.c   replies to getData, and proposes or forwards setData and create
    segment.c    encodes a segment's txns
    commit.c     applies setData and create, replies to them, and updates the digest

If the extension is not built or is switched off, Python does the same work. The Python code is the reference: C must
leave every slot, dict and output exactly as Python would. Change both together; `tests/native/` compares them.
"""

from __future__ import annotations

import zlib
from enum import StrEnum
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from zkstore.native._extension import Extension


class ExtensionState(StrEnum):
    """Whether a server uses the extension, or why it does not. Metrics and `zkstore status --json` show the values."""

    USED = "used"
    SWITCHED_OFF = "switched_off"
    NOT_BUILT = "not_built"
    STALE = "stale"
    BROKEN = "broken"


_AGAIN: Final = (  # With their caches, pip and uv would reuse the wheel that they built before.
    "install zkstore again without the cache (pip install --force-reinstall --no-cache-dir; for uv, first"
    " uv cache clean zkstore)"
)
STATE_DESCRIPTIONS: Final = {
    ExtensionState.USED: "with the C extension",
    ExtensionState.SWITCHED_OFF: "in Python alone: the C extension is switched off (zkstore.compiled)",
    ExtensionState.NOT_BUILT: "in Python alone: the C extension is not built; it needs Linux and a Python with the"
    " GIL. For more speed there, install gcc and Python's headers (Debian: apt install gcc libc6-dev python3-dev), then"
    f" {_AGAIN}",
    ExtensionState.STALE: f"in Python alone: the C extension is stale, built from other sources; {_AGAIN}",
    ExtensionState.BROKEN: f"in Python alone: the C extension cannot be loaded; {_AGAIN}",
}
"""A description of each state, worded to follow "it runs"."""

extension: Extension | None = None
"""The extension module, if it is built and matches this Python code."""

error = ""
"""The error message, if the extension could not be loaded or bound."""

_why_absent = ExtensionState.NOT_BUILT


def state(*, is_wanted: bool) -> ExtensionState:
    """Return the extension's state for a server whose `compiled` setting is `is_wanted`."""
    if not is_wanted:
        return ExtensionState.SWITCHED_OFF
    return _why_absent if extension is None else ExtensionState.USED


def bind(**names: object) -> None:
    """Pass classes and constants to the extension before any server starts. Disable it if they do not match."""
    try:
        if extension is not None:
            extension.bind(**names)
    except TypeError as refusal:
        _refuse(ExtensionState.STALE, str(refusal))


def _refuse(why: ExtensionState, said: str = "") -> None:
    global extension, error, _why_absent
    extension, error, _why_absent = None, said, why


def _load() -> None:
    global extension
    try:
        extension = found = import_module(f"{__name__}._extension")
        sources = sorted(Path(__file__).parent.glob("[!.]*.[ch]"))
        if found.source_crc != zlib.crc32(b"".join(path.read_bytes() for path in sources)):
            _refuse(ExtensionState.STALE)
    except ModuleNotFoundError:
        _refuse(ExtensionState.NOT_BUILT)
    except Exception as failure:  # noqa: BLE001 - A foreign binary can raise anything, and Python does not need it.
        _refuse(ExtensionState.BROKEN, str(failure))


_load()
