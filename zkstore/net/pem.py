"""Repairs users' PEM text so that OpenSSL reads it, and hands it over as a file.

Files are joined without a line end between them, come out of variables with `\\n` for line ends or none at all, are
indented as they were in YAML, or were saved as UTF-16. What stands between BEGIN and END is the same in all of them.
"""

from __future__ import annotations

import re
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

from zkstore import system
from zkstore.net import decoding

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_ESCAPED_LINE_END: Final = re.compile(r"\\r\\n|\\n|\\r")
_HEADER: Final = re.compile(r"\s*((?:Proc-Type|DEK-Info):[^\r\n]*)")
_COLUMNS: Final = 64


class Block(NamedTuple):
    """One object: `label` is what BEGIN says, `text` all of it, with its line ends."""

    label: str
    text: str


def blocks(content: bytes) -> list[Block]:
    """All objects of a file, in their order. Raises ValueError with a sentence if one is cut off."""
    text = _ESCAPED_LINE_END.sub("\n", decoding.decode(content))
    complete = [Block(match[1], _written_again(match[1], match[2])) for match in _BLOCK.finditer(text)]
    if text.count("-----BEGIN ") > len(complete):
        raise ValueError("a -----BEGIN line has no matching -----END line; copy the whole file again")
    return complete


def in_memory(text: str) -> AbstractContextManager[str]:
    """A path for a library that reads only files, valid within the context; see `system.secret_file`."""
    return system.secret_file(text.encode("ascii", "replace"))


def _written_again(label: str, inside: str) -> str:
    headers = []
    while match := _HEADER.match(inside):
        headers.append(match[1].strip())
        inside = inside[match.end() :]
    body = "".join(inside.split())
    lines = [body[at : at + _COLUMNS] for at in range(0, len(body), _COLUMNS)]
    return "\n".join(
        [f"-----BEGIN {label}-----", *headers, *([""] if headers else []), *lines, f"-----END {label}-----\n"]
    )
