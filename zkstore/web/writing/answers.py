"""Reads what the user has chosen in a preview from a request's parameters."""

from collections.abc import Mapping
from typing import Any, Final

from zkstore.net.http import fields
from zkstore.restoring import choices, openings
from zkstore.restoring.counters import Allowance
from zkstore.web.writing.actions import Answers

FIELDS: Final = ("keep_acls", "old_acls", "advance_max", "allow_repeated_numbers")


def of(given: Mapping[str, Any]) -> Answers:
    """Return the answers. Raises ValueError."""
    chosen = [each for each in openings.Choice if fields.flag(given, f"{each.value}_acls")]
    if len(chosen) > 1:
        raise ValueError("keep_acls asks for the target's ACLs, and old_acls for the source's; choose one")
    advance_max = choices.advance_max_of(str(given.get("advance_max", "")))
    allowance = Allowance(advance_max, fields.flag(given, "allow_repeated_numbers"))
    return Answers(chosen[0] if chosen else None, allowance)
