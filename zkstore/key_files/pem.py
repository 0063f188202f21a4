r"""Normalises PEM text so that OpenSSL accepts it, and exposes it as a file.

Users' PEM files are often concatenated without a newline, taken from variables with `\n` escapes or no newlines,
indented as in YAML, or saved as UTF-16. The base64 between BEGIN and END survives all of these.
"""

import base64
import re
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

from zkstore.common import decoding, system

# One PEM object. The groups are its label, such as `PRIVATE KEY`, and the text between its BEGIN and END lines.
_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_ESCAPED_LINE_END: Final = re.compile(r"\\r\\n|\\n|\\r")  # A literal backslash and letter, not a line end.
# A header line of an encrypted key in OpenSSL's traditional format, such as `Proc-Type: 4,ENCRYPTED`.
_HEADER: Final = re.compile(r"\s*((?:Proc-Type|DEK-Info):[^\r\n]*)")
_COLUMNS: Final = 64


class Block(NamedTuple):
    """One PEM object. `label` is the label in its BEGIN line, and `text` is the whole object, including newlines."""

    label: str
    text: str

    @property
    def der(self) -> bytes:
        """The content of an object that has no headers, such as a certificate."""
        return base64.b64decode("".join(self.text.splitlines()[1:-1]))


def blocks(content: bytes) -> list[Block]:
    """Return all PEM objects in a file, in order. Raises ValueError if one is truncated."""
    # PEM is ASCII, which wider encodings only pad with NULs. A binary key store must pass too, and has no blocks.
    text = content.decode(decoding.encoding_of(content), "replace").replace("\0", "")
    text = _ESCAPED_LINE_END.sub("\n", text)
    complete = [Block(label, _reformat(label, inside)) for label, inside in _BLOCK.findall(text)]
    if text.count("-----BEGIN ") > len(complete):
        raise ValueError("a -----BEGIN line has no matching -----END line; copy the whole file again")
    return complete


def in_memory(text: str) -> AbstractContextManager[str]:
    """Provide `text` under a temporary path, for a library that reads only files; see `common.system.secret_file`."""
    return system.secret_file(text.encode("ascii", "replace"))


def _reformat(label: str, inside: str) -> str:
    headers = []
    while match := _HEADER.match(inside):
        headers.append(match[1].strip())
        inside = inside[match.end() :]
    if headers:
        headers.append("")  # A blank line separates them from the body.

    body = "".join(inside.split())
    lines = [body[at : at + _COLUMNS] for at in range(0, len(body), _COLUMNS)]
    return "\n".join([f"-----BEGIN {label}-----", *headers, *lines, f"-----END {label}-----\n"])
