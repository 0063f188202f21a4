"""What the live files still need, as a table. `version_applier` runs the programs, and finds the events."""

from enum import Enum, auto
from typing import Final


class State(Enum):
    COMMAND_DUE = auto()  # The command has not run for them, or has failed.
    KILLED = auto()  # A command that is too slow would be cut short for ever, so it waits for the next switch.
    HEALTH_DUE = auto()  # They have had their command. The health check has not run since, or has failed.
    WELL = auto()


class Event(Enum):
    SWITCHED = auto()
    COMMAND_SUCCEEDED = auto()  # Without a command, this follows each switch at once.
    COMMAND_KILLED = auto()
    HEALTH_WANTED = auto()  # An earlier result of the health check is not good enough.
    HEALTH_PASSED = auto()


TABLE: Final[frozendict[tuple[State, Event], State]] = frozendict(
    {
        (State.COMMAND_DUE, Event.SWITCHED): State.COMMAND_DUE,
        (State.COMMAND_DUE, Event.HEALTH_WANTED): State.COMMAND_DUE,
        (State.COMMAND_DUE, Event.COMMAND_SUCCEEDED): State.HEALTH_DUE,
        (State.COMMAND_DUE, Event.COMMAND_KILLED): State.KILLED,
        (State.KILLED, Event.SWITCHED): State.COMMAND_DUE,
        (State.KILLED, Event.HEALTH_WANTED): State.KILLED,
        (State.HEALTH_DUE, Event.SWITCHED): State.COMMAND_DUE,
        (State.HEALTH_DUE, Event.HEALTH_WANTED): State.HEALTH_DUE,
        (State.HEALTH_DUE, Event.HEALTH_PASSED): State.WELL,
        (State.WELL, Event.SWITCHED): State.COMMAND_DUE,
        (State.WELL, Event.HEALTH_WANTED): State.HEALTH_DUE,
    }
)
"""For each state and event, the next state. A follower starts in COMMAND_DUE, since an earlier one may have been killed
between a switch and the command."""

RUNNING: Final = frozenset({State.HEALTH_DUE, State.WELL})
"""The states in which the service has the live files."""
