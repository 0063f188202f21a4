"""The real code's objects as values: one is frozen as bytes, and each step from one to the next is computed once."""

from __future__ import annotations

import pickle
from functools import lru_cache
from typing import Any, Final

from zkstore.server.takeover.coordinator import Coordinator
from zkstore.server.takeover.participant_state import ParticipantState

Frozen = bytes
"""A `ParticipantState` or a `Coordinator`."""

GONE: Final = b""
"""In place of one whose process has ended."""


def freeze(decider: ParticipantState | Coordinator) -> Frozen:
    """Its state; the same bytes for equal ones, so sets are filled in one order."""
    for name, value in vars(decider).items():
        if isinstance(value, set):
            in_order = sorted(value)
            setattr(decider, name, set(in_order))
    return pickle.dumps(decider)


@lru_cache(maxsize=1 << 18)
def after(frozen: Frozen, method: str, *arguments: Any) -> tuple[Frozen, Any]:
    """The state after a call, and what the call returns."""
    decider = pickle.loads(frozen)
    reply = getattr(decider, method)(*arguments)
    return freeze(decider), reply


@lru_cache(maxsize=1 << 18)
def succession(frozen: Frozen) -> ParticipantState:
    """To look at, not to change."""
    found: ParticipantState = pickle.loads(frozen)
    return found


@lru_cache(maxsize=1 << 18)
def takeover(frozen: Frozen) -> Coordinator:
    """To look at, not to change."""
    found: Coordinator = pickle.loads(frozen)
    return found


@lru_cache(maxsize=1 << 18)
def without_action(frozen: Frozen, place: int) -> Frozen:
    """The command has taken one of the actions that it is to do."""
    command: Coordinator = pickle.loads(frozen)
    del command.actions[place]
    return freeze(command)


def forget() -> None:
    """Compute every step afresh: the code is not what it was."""
    for remembered in (after, succession, takeover, without_action):
        remembered.cache_clear()
