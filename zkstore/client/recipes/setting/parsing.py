"""Translates what a setting's `parse` function reads, such as YAML or TOML, into the text that `codec` reads.

So a parsed value meets the same checks as one that is stored as JSON.
"""

import json
import reprlib
from collections.abc import Callable, Mapping
from datetime import date, time
from typing import Any, Final

from zkstore.client.recipes.setting import codec

# A few lines of YAML's aliases can stand for gigabytes.
_EXPANDED_BYTES_MAX: Final = 16 << 20
_PART_BYTES: Final = 16


def translate(kind: Any, data: bytes, parse: Callable[[str], object]) -> bytes:
    """Parse `data`, and encode the result for `codec.decode`. Raises ValueError, or whatever `parse` raises."""
    text = codec.text_of(data).replace("\r\n", "\n")
    if not text.strip():  # TOML would read an emptied file as a table, and so reset every field.
        raise ValueError("it is empty")
    try:
        plain = _Converter().plain(parse(text))
    except RecursionError:
        raise ValueError("it is nested too deeply, or contains itself") from None
    return codec.encode(str, plain) if kind is str else json.dumps(plain).encode()


class _Converter:
    """Converts one result of `parse` to JSON's types. Dates and times become text in ISO 8601."""

    def __init__(self) -> None:
        self._size_bytes = 0

    def plain(self, parsed: object) -> object:
        self._size_bytes += _PART_BYTES + (len(parsed) if isinstance(parsed, str) else 0)
        if self._size_bytes > _EXPANDED_BYTES_MAX:
            raise ValueError(f"it expands to more than {_EXPANDED_BYTES_MAX >> 20} MiB; use fewer aliases")
        if parsed is None or isinstance(parsed, str | int | float):
            return parsed
        if isinstance(parsed, date | time):
            return parsed.isoformat()
        if isinstance(parsed, list | tuple):
            return [self.plain(item) for item in parsed]
        if isinstance(parsed, Mapping):
            return {self._key(key): self.plain(item) for key, item in parsed.items()}
        raise ValueError(
            f"parse has returned {reprlib.repr(parsed)}; it may return only dicts, lists, text, numbers, booleans,"
            " None, dates and times"
        )

    def _key(self, key: object) -> str:
        # YAML reads `on` as True and `1.10` as 1.1, so the spelling of such a key is lost.
        if isinstance(key, bool) or not isinstance(key, str | int | date):
            raise ValueError(f"a key is read as {reprlib.repr(key)}, not as text; put that key in quotes")
        return str(self.plain(key))
