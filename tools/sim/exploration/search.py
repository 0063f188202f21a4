"""A breadth-first search that visits each state once, so the trace to a violation is as short as possible."""

from collections import deque
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Protocol


class SearchReport(Protocol):
    """The fields that a search updates as it runs. See `explorer.ExplorationReport`."""

    states: int
    transitions: int
    depth: int
    is_complete: bool
    violation: str | None
    trace: list[Any]


def breadth_first[S: Hashable, A](
    report: SearchReport,
    start: S,
    actions: Callable[[S], Iterable[A]],
    after: Callable[[S, A], S],
    *,
    states_max: int,
    on_new_state: Callable[[], None] = lambda: None,
) -> None:
    """Search until no state is left, `states_max` is reached or `after` raises AssertionError.

    `on_new_state` is called for each state that is discovered.
    """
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
                report.trace = [*_trace_to(origin, state), action]
                break
            if found not in origin:
                origin[found] = (state, action)
                frontier.append((found, depth + 1))
                report.states += 1
                report.depth = depth + 1
                on_new_state()
    report.is_complete = not frontier and report.violation is None


def _trace_to[S: Hashable, A](origin: dict[S, tuple[S, A] | None], state: S) -> list[A]:
    trace = []
    while (step := origin[state]) is not None:
        state, action = step
        trace.append(action)
    return trace[::-1]
