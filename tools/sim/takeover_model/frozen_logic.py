"""Turns the real takeover objects into immutable values by pickling them, and caches the steps between them."""

import pickle
from functools import lru_cache
from typing import Any, Final

from zkstore.server.takeover.coordinator import Coordinator
from zkstore.server.takeover.participant_state import ParticipantState

Frozen = bytes
"""A pickled `ParticipantState` or `Coordinator`."""

GONE: Final = b""
"""Stands in for an object whose process has ended."""


def freeze(decider: ParticipantState | Coordinator) -> Frozen:
    """Pickle the state. Sets are rebuilt in sorted order, so that equal states give equal bytes."""
    for name, value in vars(decider).items():
        if isinstance(value, set):
            in_order = sorted(value)
            setattr(decider, name, set(in_order))
    return pickle.dumps(decider)


@lru_cache(maxsize=1 << 18)
def after(frozen: Frozen, method: str, *arguments: Any) -> tuple[Frozen, Any]:
    """Return the state after a method call, and the call's result."""
    decider = pickle.loads(frozen)
    reply = getattr(decider, method)(*arguments)
    return freeze(decider), reply


@lru_cache(maxsize=1 << 18)
def participant(frozen: Frozen) -> ParticipantState:
    """Unpickle a `ParticipantState`. The object is cached, so do not modify it."""
    found: ParticipantState = pickle.loads(frozen)
    return found


@lru_cache(maxsize=1 << 18)
def takeover(frozen: Frozen) -> Coordinator:
    """Unpickle a `Coordinator`. The object is cached, so do not modify it."""
    found: Coordinator = pickle.loads(frozen)
    return found


@lru_cache(maxsize=1 << 18)
def without_action(frozen: Frozen, place: int) -> Frozen:
    """Return the coordinator with the pending action at index `place` removed."""
    command: Coordinator = pickle.loads(frozen)
    del command.actions[place]
    return freeze(command)


def clear_caches() -> None:
    """Clear the caches. Call this after patching the code under test."""
    for remembered in (after, participant, takeover, without_action):
        remembered.cache_clear()
