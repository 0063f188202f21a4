"""What the live files still need, as a table. `version_applier` runs the programs, and finds the events."""

from enum import Enum, auto
from typing import Final

REPEAT_S: Final = 10.0
REPEAT_SOON_S: Final = 1.0


class State(Enum):
    COMMAND_DUE = auto()  # The command has not run for them, or has failed.
    INHERITED = auto()  # An earlier follower has run the command. If the service is well, that is enough.
    KILLED = auto()  # A command that is too slow would be cut short for ever, so it waits for the next switch.
    HEALTH_DUE = auto()  # They have had their command. The health check has not passed since.
    WELL = auto()
    SUSPECT = auto()  # One repetition of the health check has failed, which does not count yet.
    SICK = auto()  # Two in a row have failed.


class Event(Enum):
    SWITCHED = auto()
    RUN_FOUND = auto()  # At the start, a note says that the command has run for the live files.
    COMMAND_SUCCEEDED = auto()  # Without a command, this follows each switch at once.
    COMMAND_KILLED = auto()
    HEALTH_WANTED = auto()  # An earlier result of the health check is not good enough.
    HEALTH_PASSED = auto()
    HEALTH_FAILED = auto()


TABLE: Final[frozendict[tuple[State, Event], State]] = frozendict(
    {
        (State.COMMAND_DUE, Event.SWITCHED): State.COMMAND_DUE,
        (State.COMMAND_DUE, Event.HEALTH_WANTED): State.COMMAND_DUE,
        (State.COMMAND_DUE, Event.RUN_FOUND): State.INHERITED,
        (State.COMMAND_DUE, Event.COMMAND_SUCCEEDED): State.HEALTH_DUE,
        (State.COMMAND_DUE, Event.COMMAND_KILLED): State.KILLED,
        (State.INHERITED, Event.SWITCHED): State.COMMAND_DUE,
        (State.INHERITED, Event.HEALTH_WANTED): State.INHERITED,
        (State.INHERITED, Event.HEALTH_PASSED): State.WELL,
        (State.INHERITED, Event.HEALTH_FAILED): State.COMMAND_DUE,
        (State.KILLED, Event.SWITCHED): State.COMMAND_DUE,
        (State.KILLED, Event.HEALTH_WANTED): State.KILLED,
        (State.HEALTH_DUE, Event.SWITCHED): State.COMMAND_DUE,
        (State.HEALTH_DUE, Event.HEALTH_WANTED): State.HEALTH_DUE,
        (State.HEALTH_DUE, Event.HEALTH_PASSED): State.WELL,
        (State.HEALTH_DUE, Event.HEALTH_FAILED): State.HEALTH_DUE,
        (State.WELL, Event.SWITCHED): State.COMMAND_DUE,
        (State.WELL, Event.HEALTH_WANTED): State.HEALTH_DUE,
        (State.WELL, Event.HEALTH_PASSED): State.WELL,
        (State.WELL, Event.HEALTH_FAILED): State.SUSPECT,
        (State.SUSPECT, Event.SWITCHED): State.COMMAND_DUE,
        (State.SUSPECT, Event.HEALTH_WANTED): State.HEALTH_DUE,
        (State.SUSPECT, Event.HEALTH_PASSED): State.WELL,
        (State.SUSPECT, Event.HEALTH_FAILED): State.SICK,
        (State.SICK, Event.SWITCHED): State.COMMAND_DUE,
        (State.SICK, Event.HEALTH_WANTED): State.HEALTH_DUE,
        (State.SICK, Event.HEALTH_PASSED): State.WELL,
        (State.SICK, Event.HEALTH_FAILED): State.SICK,
    }
)
"""For each state and event, the next state. A follower starts in COMMAND_DUE, since an earlier one may have been killed
between a switch and the command."""

RUNNING: Final = frozenset({State.HEALTH_DUE, State.WELL, State.SUSPECT, State.SICK})
"""The states in which the service has the live files."""


def repeat_after_s(state: State, *, is_in_trial: bool) -> float | None:
    """Return when to repeat the health check, or None if it has not passed yet. Then each attempt runs it."""
    if state not in (State.WELL, State.SUSPECT, State.SICK):
        return None
    if is_in_trial or state is State.SUSPECT:
        return REPEAT_SOON_S
    return REPEAT_S
