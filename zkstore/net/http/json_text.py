"""Parses JSON request bodies, and builds JSON responses, either buffered or streamed.

Any string can be encoded. A lone surrogate, which is how Python represents a byte that is not UTF-8, is written as an
escape sequence.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from zkstore.net.http.messages import Response

JSON: Final = "application/json"

_encode: Final = json.JSONEncoder(ensure_ascii=False).encode


class Entries(NamedTuple):
    """A JSON object whose entries are produced lazily."""

    pairs: Iterable[tuple[str, object]]


def parsed(body: bytes) -> Any:
    """Parse a request body. Raises ValueError."""
    try:
        return json.loads(body)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8") from None


def response(value: object, status: int = 200) -> Response:
    """Return `value` as a buffered JSON response."""
    return Response(content=_text(value) + b"\n", content_type=JSON, status=status)


def streamed_response(fields: Mapping[str, object], status: int, headers: Mapping[str, str]) -> Response:
    """Return a streamed JSON object, one field per line. Iterators and `Entries` are written item by item."""
    return Response(content=_fields(fields), content_type=JSON, status=status, headers=headers)


def _fields(fields: Mapping[str, object]) -> Iterator[bytes]:
    yield b"{"
    for number, (name, value) in enumerate(fields.items()):
        yield b"%b\n  %b: " % (b"," if number else b"", _text(name))
        if isinstance(value, Entries):
            yield from _listed(b"{", (b"%b: %b" % (_text(key), _text(each)) for key, each in value.pairs), b"}")
        elif isinstance(value, Iterator):
            yield from _listed(b"[", map(_text, value), b"]")
        else:
            yield _text(value)
    yield b"\n}\n"


def _listed(begin: bytes, items: Iterable[bytes], end: bytes) -> Iterator[bytes]:
    separator = b"\n    "
    yield begin
    for item in items:
        yield separator + item
        separator = b",\n    "
    yield end


def _text(value: object) -> bytes:
    return _encode(value).encode("utf-8", "backslashreplace")
