"""What a follower with `--report` does next, as a table. `trial_responder` finds the events, and acts."""

from enum import Enum, auto
from typing import Final


class State(Enum):
    FOLLOWING = auto()  # It is in no trial.
    CHECKING = auto()  # It tests the offer, and switches nothing.
    WAITING = auto()  # The offer has passed its check. It follows PATH until its wave comes.
    TRYING = auto()  # It has switched to the offer, and can go back without servers.
    HOLDING = auto()  # The servers have stored its pass. The push may be written by now, so only they know the rest.
    LEFT_OUT = auto()  # It has failed or abstained, and follows PATH.
    RETURNING = auto()  # The trial is over, but it does not know yet whether the push was written.


class Event(Enum):
    # These wake a follower that is idle.
    ATTEMPT_DUE = auto()  # PATH has changed, the copy has vanished, the health has changed, or a retry is due.
    CHECK_TURN = auto()
    SWITCH_TURN = auto()
    TURN_GONE = auto()  # It is deleted, or belongs to another trial.
    # These are results of an action.
    PASSED = auto()
    NOT_PASSED = auto()  # It has failed, abstained, or lost its session or its turn.
    RETURNED = auto()


class Action(Enum):
    NOTHING = auto()
    APPLY_PATH = auto()
    CHECK_OFFER = auto()  # Run --health on the old files and --check on the new, and answer.
    TRY_OFFER = auto()  # Keep the way back, switch, run COMMAND and --health, and have the answer stored.
    DROP_WAY_BACK = auto()
    GO_BACK = auto()  # Switch to the files from before the turn, and run COMMAND.
    APPLY_PATH_WITH_OFFER = auto()  # Others' writes arrive in a trial, too. If the result fails, take back the pass.
    REPEAT_ANSWER = auto()
    SYNC_AND_APPLY_PATH = auto()
    CLEAR_ANSWER = auto()  # This tells the push that the host is back.


TABLE: Final[frozendict[tuple[State, Event], tuple[State, Action]]] = frozendict(
    {
        (State.FOLLOWING, Event.ATTEMPT_DUE): (State.FOLLOWING, Action.APPLY_PATH),
        (State.FOLLOWING, Event.CHECK_TURN): (State.CHECKING, Action.CHECK_OFFER),
        (State.FOLLOWING, Event.SWITCH_TURN): (State.TRYING, Action.TRY_OFFER),
        (State.CHECKING, Event.PASSED): (State.WAITING, Action.NOTHING),
        (State.CHECKING, Event.NOT_PASSED): (State.LEFT_OUT, Action.NOTHING),
        (State.WAITING, Event.ATTEMPT_DUE): (State.WAITING, Action.APPLY_PATH),
        (State.WAITING, Event.CHECK_TURN): (State.WAITING, Action.REPEAT_ANSWER),
        (State.WAITING, Event.SWITCH_TURN): (State.TRYING, Action.TRY_OFFER),
        (State.WAITING, Event.TURN_GONE): (State.RETURNING, Action.SYNC_AND_APPLY_PATH),
        (State.TRYING, Event.PASSED): (State.HOLDING, Action.DROP_WAY_BACK),
        (State.TRYING, Event.NOT_PASSED): (State.LEFT_OUT, Action.GO_BACK),
        (State.HOLDING, Event.ATTEMPT_DUE): (State.HOLDING, Action.APPLY_PATH_WITH_OFFER),
        (State.HOLDING, Event.CHECK_TURN): (State.HOLDING, Action.REPEAT_ANSWER),
        (State.HOLDING, Event.SWITCH_TURN): (State.HOLDING, Action.REPEAT_ANSWER),
        (State.HOLDING, Event.TURN_GONE): (State.RETURNING, Action.SYNC_AND_APPLY_PATH),
        (State.LEFT_OUT, Event.ATTEMPT_DUE): (State.LEFT_OUT, Action.APPLY_PATH),
        (State.LEFT_OUT, Event.CHECK_TURN): (State.LEFT_OUT, Action.REPEAT_ANSWER),
        (State.LEFT_OUT, Event.SWITCH_TURN): (State.LEFT_OUT, Action.REPEAT_ANSWER),
        (State.LEFT_OUT, Event.TURN_GONE): (State.RETURNING, Action.SYNC_AND_APPLY_PATH),
        (State.RETURNING, Event.RETURNED): (State.FOLLOWING, Action.CLEAR_ANSWER),
    }
)
"""For each state and event, the next state and the action. A follower starts in FOLLOWING, after any way back."""
