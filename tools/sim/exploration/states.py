"""Numbers the states of single servers, and caches the steps between them.

A server's behaviour depends only on its state and one event, so each pair is computed once. Equal states share a
number. The comparison ignores times and retry counters, because a timeout is an event that can happen at any point.
It also ignores the election, whose result the scenarios choose freely.
"""

import pickle
from collections import deque
from collections.abc import Iterable
from functools import cache
from types import NoneType
from typing import Any, Final

from tools.sim.exploration.server import ModelServer, Output, ServerEvent, ServerSummary
from zkstore.consensus.membership import Membership
from zkstore.protocol.segment import Segment

_SCALARS: Final = (int, NoneType, str, bytes)
_IGNORED: Final = frozenset(
    {
        "round",
        "_failures",
        "_dials",
        "settings",
        "abilities",
        "election",
        "_gone",
        "_first_choice",
        "_took_part",
        "has_leader",
        "follows",
        "_leader_lineage",
        "watchdog",
        "_abstention",
        "meter",
        "_lacking",
        "evidence",
        "leaving_cause",
        "_last_leader",
        "last_stall",
        "out",
    }
)


class StateCache:
    """Every server state seen so far, and the steps between them."""

    def __init__(self) -> None:
        self.summaries: list[ServerSummary] = []
        self._frozen: list[bytes] = []
        self._numbers: dict[Any, int] = {}
        self._steps: dict[tuple[int, ServerEvent], tuple[int, tuple[Output, ...]]] = {}

    def add(self, server: ModelServer) -> int:
        """Return the number of this state, and assign one if the state is new."""
        key = _canonical(server, {})
        number = self._numbers.get(key)
        if number is None:
            number = self._numbers[key] = len(self._frozen)
            self._frozen.append(pickle.dumps(server, pickle.HIGHEST_PROTOCOL))
            self.summaries.append(server.summary())
        return number

    def step(self, number: int, event: ServerEvent) -> tuple[int, tuple[Output, ...]]:
        """Return the state after the event, and the event's outputs."""
        found = self._steps.get((number, event))
        if found is None:
            server: ModelServer = pickle.loads(self._frozen[number])
            getattr(server, event.kind)(event)
            out = tuple(server.take())
            found = self._steps[number, event] = self.add(server), out
        return found

    def clear_steps(self) -> None:
        """Clear the cached steps. Call this after patching the servers' code."""
        self._steps.clear()

    def __len__(self) -> int:
        return len(self._frozen)


def _canonical(value: Any, seen: dict[int, int]) -> Any:
    """Return a hashable value that is equal for equal states, regardless of the order of sets and dicts."""
    if isinstance(value, _SCALARS):
        return value
    if isinstance(value, Segment):
        return value.last_zxid, value.crc
    if isinstance(value, Membership):
        return value.version, tuple(sorted(value.voters))
    if isinstance(value, tuple | list | deque):
        return _canonical_items(value, seen)
    if isinstance(value, dict):
        return tuple([(key, _canonical(value[key], seen)) for key in sorted(value)])
    if isinstance(value, set | frozenset):
        return tuple(sorted(value))
    if id(value) in seen:
        return "again", seen[id(value)]
    seen[id(value)] = len(seen)
    names = _compared_names((*getattr(value, "__slots__", ()), *getattr(value, "__dict__", ())))
    return type(value).__name__, _canonical_items([getattr(value, name) for name in names], seen)


def _canonical_items(items: Iterable[Any], seen: dict[int, int]) -> tuple[Any, ...]:
    # Most items are scalars, and a call for each of them would dominate a search.
    return tuple([item if isinstance(item, _SCALARS) else _canonical(item, seen) for item in items])


@cache
def _compared_names(names: tuple[str, ...]) -> list[str]:
    return sorted(name for name in names if name not in _IGNORED and not name.endswith("_ms"))
