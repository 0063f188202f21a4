"""Breadth first through all states that there are, each once: so the way to a violation is one of the shortest."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Protocol, TypeVar

S = TypeVar("S", bound=Hashable)
A = TypeVar("A")


class Found(Protocol):
    """What is told of a search, while it lasts and afterwards; see `explorer.ExplorationReport`."""

    states: int
    transitions: int
    depth: int
    is_complete: bool
    violation: str | None
    trace: list[Any]


def breadth_first(
    report: Found,
    start: S,
    actions: Callable[[S], Iterable[A]],
    after: Callable[[S, A], S],
    *,
    states_max: int,
    met: Callable[[], None] = lambda: None,
) -> None:
    """Until nothing is left, `states_max` were found or `after` raises an AssertionError. `met` is called for each."""
    report.states = 1
    origin: dict[S, tuple[S, A] | None] = {start: None}
    frontier: deque[tuple[S, int]] = deque([(start, 0)])
    while frontier and report.states < states_max and report.violation is None:
        state, depth = frontier.popleft()
        for action in actions(state):
            report.transitions += 1
            try:
                found = after(state, action)
            except AssertionError as error:
                report.violation = str(error) or repr(error)
                report.trace = [*_way(origin, state), action]
                break
            if found not in origin:
                origin[found] = (state, action)
                frontier.append((found, depth + 1))
                report.states += 1
                report.depth = depth + 1
                met()
    report.is_complete = not frontier and report.violation is None


def _way(origin: dict[S, tuple[S, A] | None], state: S) -> list[A]:
    way = []
    while (step := origin[state]) is not None:
        state, action = step
        way.append(action)
    return way[::-1]
