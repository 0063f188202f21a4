"""The trace of a run: a hash of all events and, on request, a line of text for each.

Two runs are identical if their hashes are equal. The hash covers messages, disk writes, starts, crashes and role
changes, each with its time and server.
"""

from collections import deque
from functools import partial
from hashlib import blake2b
from struct import Struct
from typing import Any, Final

from zkstore.common.checksum import crc32
from zkstore.protocol.segment import Segment

_EVENT: Final = Struct(">qhhI")
_LINES_MAX: Final = 200_000
_HEX: Final = frozenset({"zxid", "last_zxid", "committed_zxid", "applied_zxid", "session_id", "version"})
_SHORT_BYTES: Final = 24


class Trace:
    """The events of a run. If `is_on`, `lines` holds the most recent ones as text."""

    def __init__(self, *, is_on: bool = False) -> None:
        self.is_on = is_on
        self.lines: deque[str] = deque(maxlen=_LINES_MAX)
        self._hash = blake2b(digest_size=16)

    def event(self, time_us: int, kind: int, server_id: int, content: bytes) -> None:
        """Add an event to the hash. The caller chooses the numbers for `kind`."""
        self._hash.update(_EVENT.pack(time_us, kind, server_id, crc32(content)))

    def line(self, time_us: int, server_id: int, text: str) -> None:
        """Add a line to the trace. Check `is_on` first, to avoid formatting text that is not needed."""
        who = f"s{server_id}" if server_id else "--"
        self.lines.append(f"{time_us / 1e6:11.6f} {who:>3}  {text}")

    @property
    def digest(self) -> str:
        """The hash so far, in hex."""
        return self._hash.hexdigest()


def show(value: Any, name: str = "") -> str:
    """Format a message or effect briefly: zxids in hex, segments as ranges, and long bytes as their length."""
    if isinstance(value, Segment):
        return f"[{value.first_zxid:#x}..{value.last_zxid:#x} crc {value.crc:08x}]"
    if isinstance(value, partial):
        return value.func.__name__
    if isinstance(value, bytes):
        return value.hex() if len(value) <= _SHORT_BYTES else f"<{len(value)} bytes>"
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        fields = [f for f in value._fields if f != "kind"]
        shown = ", ".join(f"{field}={show(getattr(value, field), field)}" for field in fields)
        return f"{type(value).__name__}({shown})"
    if isinstance(value, tuple):
        return f"<{len(value)}>" if len(value) > 4 else f"({', '.join(map(show, value))})"
    if type(value) is int and (name in _HEX or value > 0xFFFFFFFF):
        return f"{value:#x}"
    return str(value)
