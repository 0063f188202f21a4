"""Small JSON files that carry a checksum of their content, such as the clean-shutdown marker:

{"zxid": 17, "digest": 99, "time_ms": 1700000000000, "check": "9d2c4a07"}
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError

_CHECK: Final = "check"


class ShutdownMarker(NamedTuple):
    """Written on a clean shutdown. It identifies the tree that the next recovery must reach or pass through."""

    zxid: int
    digest: int
    time_ms: int


def encode(fields: Mapping[str, Any]) -> bytes:
    """Return the file's content: the fields and their checksum, on one line."""
    return json.dumps({**fields, _CHECK: _checksum(fields)}).encode() + b"\n"


def decode(content: bytes) -> dict[str, Any]:
    """Return the fields without their checksum. Raises ValueError if the checksum does not match."""
    fields = json.loads(content)
    if not isinstance(fields, dict):
        raise ValueError("it does not hold the expected fields")
    if fields.pop(_CHECK, None) != _checksum(fields):
        raise ValueError("its checksum does not match")
    return fields


def read_shutdown_marker(path: Path) -> ShutdownMarker | None:
    """Return the clean-shutdown marker, or None if there is none. Raises DamageError."""
    try:
        marker = ShutdownMarker(**decode(path.read_bytes()))
        if not all(isinstance(field, int) for field in marker):
            raise ValueError("its values are not whole numbers")
        return marker
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise DamageError(f"the clean-shutdown marker cannot be read ({reason})", where=path) from error


def _checksum(fields: Mapping[str, Any]) -> str:
    return f"{crc32(json.dumps(fields, sort_keys=True).encode()):08x}"
