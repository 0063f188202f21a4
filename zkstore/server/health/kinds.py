"""The kinds of warning. `zkstore status` needs them without the rest of the server."""

from __future__ import annotations

from enum import StrEnum


class WarningKind(StrEnum):
    """What a warning is about. The values appear in JSON and as a metric's label."""

    BACKUP = "backup"
    CERTIFICATE = "certificate"
    DAMAGE = "damage"
    LARGE_VALUE = "large_value"
    LARGE_LIST = "large_list"
    FORK = "fork"
