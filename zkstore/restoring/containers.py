"""Names the values that a plan puts into a znode that may be a container. This module does no I/O.

Curator recreates missing parents as containers. No request changes a znode's kind, so the server deletes the restored
value along with the last child. A server's own records show the kind, but no Stat does. So a client suspects every
znode that was recreated empty and has had a child. That is a guess, and therefore does not stop the run.
"""

from collections.abc import Callable, Iterable
from typing import Final

from zkstore.model.paths import ancestors, sequence_number_of, text_of
from zkstore.model.record import data_of, stat_of
from zkstore.restoring import planner
from zkstore.restoring.planner import Omission, Plan, RecordChange, is_container

_IS_CONTAINER: Final = (
    "it is a container now. Its value is written, but goes with its last child. Give it a persistent child"
)
_MAY_BE_CONTAINER: Final = (
    "a program has recreated it. Its value is written, but goes with its last child if it is a container now."
    " `zkstore inspect DIR stat` shows the kind, and a persistent child keeps it"
)

Stored = Callable[[bytes], bytes | None]
"""Returns a znode's record as a server has stored it, with its kind, or None if that is unknown."""


def noted_in(plan: Plan, stored: Stored = lambda _: None) -> Plan:
    """Return the plan with an omission for each value that may go with a container."""
    written = [each for each in plan.changes if each.current is not None]
    return plan._replace(omissions=[*plan.omissions, *endangered(written, plan.changes, stored)])


def endangered(
    written: Iterable[RecordChange], changes: Iterable[RecordChange], stored: Stored = lambda _: None
) -> list[Omission]:
    """Return the omissions for `written`, which is a part of a plan's `changes`."""
    reasons = {each.path: reason for each in written if _gets_value(each) and (reason := _doubt(each, stored))}
    if not reasons:
        return []
    held = {
        above for each in changes if each.path not in reasons and _lasts(each, stored) for above in ancestors(each.path)
    }
    return [Omission(text_of(path), reason) for path, reason in reasons.items() if path not in held]


def _gets_value(change: RecordChange) -> bool:
    _, current, wanted = change
    if current is None or wanted is None:
        return False
    return bool(data_of(wanted)) and data_of(wanted) != data_of(current) and not is_container(wanted)


def _doubt(change: RecordChange, stored: Stored) -> str:
    """Return why an existing znode may vanish, or "" if it stays."""
    path, current, wanted = change
    if current is None or wanted is None:
        return ""
    if (known := stored(path)) is not None and planner.is_same_znode(known, current):
        return _IS_CONTAINER if is_container(known) else ""
    return _MAY_BE_CONTAINER if planner.is_recreated_empty(path, current, wanted) and stat_of(current).cversion else ""


def _lasts(change: RecordChange, stored: Stored) -> bool:
    """Return whether a znode keeps its parents alive. A numbered one does not: it is a job that a consumer deletes."""
    path, _, wanted = change
    if wanted is None or is_container(wanted) or sequence_number_of(path) is not None:
        return False
    return not _doubt(change, stored)
