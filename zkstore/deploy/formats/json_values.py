"""Reads the JSON that targets of a deploy store in znodes. Other clients may have written anything there."""

import json
from typing import Any


def fields_of(data: bytes | None) -> dict[str, Any]:
    """Return the fields of a JSON object, or none if the data is something else."""
    try:
        fields = json.loads(data or b"")
    except ValueError, RecursionError:
        return {}
    return fields if isinstance(fields, dict) else {}


def encodable(text: str) -> str:
    """Replace lone surrogates, which JSON can hold, but UTF-8 cannot."""
    return text.encode(errors="replace").decode()
