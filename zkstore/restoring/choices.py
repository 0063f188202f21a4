"""What the user must decide before the first write, because either answer has a cost. This module does no I/O."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.model.escaping import quoted
from zkstore.restoring import counters, preview
from zkstore.restoring.counters import ADVANCE_MAX, Allowance
from zkstore.restoring.planner import Plan


class UndecidedError(StorageError):
    """A plan would leak or lose something, and the user has not chosen what to do."""


class Spelling(NamedTuple):
    """How an interface names the answers. `advance_max` is followed by a number."""

    keep_acls: str
    old_acls: str
    advance_max: str
    allow_repeats: str


FLAGS: Final = Spelling("--keep-acls", "--old-acls", "--advance-max ", "--allow-repeated-numbers")
PARAMETERS: Final = Spelling("keep_acls=true", "old_acls=true", "advance_max=", "allow_repeated_numbers=true")


def advance_max_of(text: str) -> int:
    """Parse the HTTP parameter, which is "" if it is missing. Raises ValueError."""
    if text and not (text.isascii() and text.isdigit()):
        raise ValueError(f"advance_max is {quoted(text)}; it has to be a whole number, such as {2 * ADVANCE_MAX}")
    return int(text) if text else ADVANCE_MAX


def questions(plan: Plan, allowance: Allowance, spelling: Spelling) -> list[str]:
    """Return each open question, with its answers."""
    found = []
    if plan.openings:
        found.append(
            f"{preview.of_openings(plan)}. Add {spelling.keep_acls} for the target's ACLs, or {spelling.old_acls} for"
            " the old ones"
        )
    out_of_reach = counters.out_of_reach(plan, allowance.advance_max)
    if out_of_reach and not allowance.allows_repeats:
        found.append(
            f"{preview.of_far_counters(out_of_reach)}. Add {spelling.advance_max}{max(out_of_reach.values())} to allow"
            f" that, or {spelling.allow_repeats} to accept the loss"
        )
    return found


def require_answers(plan: Plan, allowance: Allowance, spelling: Spelling) -> None:
    """Raise UndecidedError if a question is open."""
    refuse_questions(questions(plan, allowance, spelling))


def refuse_questions(found: Sequence[str]) -> None:
    """Raise UndecidedError if there are any."""
    if found:
        raise UndecidedError(f"nothing was written, because {'. Also, '.join(found)}")
