"""The table of a follower's states: it has no gap, and no way through it breaks a rule of the trial."""

from zkstore.deploy.follow.responder_states import TABLE, Action, Event, State

RESULTS = {
    Action.CHECK_OFFER: {Event.PASSED, Event.NOT_PASSED},
    Action.TRY_OFFER: {Event.PASSED, Event.NOT_PASSED},
    Action.SYNC_AND_APPLY_PATH: {Event.RETURNED},
}
WAKING = {Event.ATTEMPT_DUE, Event.CHECK_TURN, Event.SWITCH_TURN, Event.TURN_GONE}


def walk(*events: Event) -> list[Action]:
    state, actions = State.FOLLOWING, []
    for event in events:
        state, action = TABLE[state, event]
        actions.append(action)
    assert state is State.FOLLOWING
    return [action for action in actions if action is not Action.NOTHING]


def test_each_state_has_a_row_for_exactly_the_events_that_can_occur_in_it() -> None:
    assert {state for state, _ in TABLE.values()} == set(State)
    assert {action for _, action in TABLE.values()} == set(Action)
    for state, action in TABLE.values():
        possible = RESULTS.get(action, WAKING - {Event.TURN_GONE} if state is State.FOLLOWING else WAKING)
        assert {event for each, event in TABLE if each is state} == possible, (state, action)


def test_a_host_that_passes_runs_the_offer_until_it_has_synced() -> None:
    turns = Event.CHECK_TURN, Event.PASSED, Event.ATTEMPT_DUE, Event.SWITCH_TURN, Event.PASSED, Event.ATTEMPT_DUE
    assert walk(*turns, Event.TURN_GONE, Event.RETURNED) == [
        Action.CHECK_OFFER,
        Action.APPLY_PATH,
        Action.TRY_OFFER,
        Action.DROP_WAY_BACK,
        Action.APPLY_PATH_WITH_OFFER,
        Action.SYNC_AND_APPLY_PATH,
        Action.CLEAR_ANSWER,
    ]


def test_a_host_that_fails_goes_back_and_never_tries_that_offer_again() -> None:
    turns = Event.CHECK_TURN, Event.PASSED, Event.SWITCH_TURN, Event.NOT_PASSED, Event.SWITCH_TURN, Event.ATTEMPT_DUE
    assert walk(*turns, Event.TURN_GONE, Event.RETURNED) == [
        Action.CHECK_OFFER,
        Action.TRY_OFFER,
        Action.GO_BACK,
        Action.REPEAT_ANSWER,
        Action.APPLY_PATH,
        Action.SYNC_AND_APPLY_PATH,
        Action.CLEAR_ANSWER,
    ]


def test_a_host_whose_check_has_failed_never_switches() -> None:
    turns = Event.CHECK_TURN, Event.NOT_PASSED, Event.SWITCH_TURN, Event.TURN_GONE, Event.RETURNED
    assert Action.TRY_OFFER not in walk(*turns)


def test_only_a_sync_ends_a_trial_or_takes_a_host_off_an_offer_that_has_passed() -> None:
    for (before, _), (after, action) in TABLE.items():
        if after is State.FOLLOWING:
            assert before in (State.FOLLOWING, State.RETURNING)
        if before is State.HOLDING:
            assert action in (Action.APPLY_PATH_WITH_OFFER, Action.REPEAT_ANSWER, Action.SYNC_AND_APPLY_PATH)
