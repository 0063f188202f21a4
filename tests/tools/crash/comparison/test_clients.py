"""What a client has suffered, according to its log."""

import math

from tools.crash.comparison.clients import everybody, late_writes, longest_absence_s, longest_wait_s, overlap_s
from tools.crash.comparison.libraries import CONNECTED, DISCONNECTED, EXPIRED, NAMES, SessionLog


def test_each_kind_of_client_runs_at_the_target_and_elsewhere() -> None:
    clients = everybody(NAMES, (6000, 18_000))
    assert len({client.traits for client in clients}) == (4 * 2 * 2 + 1) * 2 * 2
    assert {client.place for client in clients} == {0, 1, 2}
    assert len({client.name for client in clients}) == len(clients)


def test_a_new_session_of_a_library_does_not_hide_an_expiry() -> None:
    log = SessionLog()
    for name in ("CONNECTED", "CONNECTED", "SUSPENDED", "LOST", "CONNECTED"):
        log.on_state(name)
    assert [state for _, state in log.states] == [DISCONNECTED, CONNECTED, DISCONNECTED, EXPIRED]


def test_two_hold_a_lock_only_while_the_first_believes_that_it_is_connected() -> None:
    log = SessionLog([(1, CONNECTED), (10, DISCONNECTED), (15, EXPIRED)])
    assert [overlap_s(log, gone_s, 20) for gone_s in (7, 12, math.inf)] == [3, 0, 0]
    assert overlap_s(SessionLog([(1, CONNECTED)]), 7, 20) == 13


def test_a_write_is_late_if_it_is_old_and_its_client_had_given_up() -> None:
    log = SessionLog(
        sent=dict.fromkeys(("late", "young", "awaited", "dropped", "answered"), 1),
        succeeded={"answered": 20},
        failed={"late": 2, "young": 2, "awaited": 16, "dropped": 2},
    )
    assert late_writes(log, {"late": 15, "young": 5, "awaited": 15, "answered": 15}, 10) == 1


def test_an_absence_lasts_until_the_lock_goes_even_if_the_client_has_given_up() -> None:
    log = SessionLog([(0, DISCONNECTED), (1, CONNECTED), (10, DISCONNECTED), (13, CONNECTED), (20, DISCONNECTED)])
    log.states.append((22, EXPIRED))
    assert [longest_absence_s(log, 5, until_s) for until_s in (8, 12, 21, 30)] == [0, 2, 3, 10]


def test_a_failed_write_waits_until_a_later_one_succeeds() -> None:
    log = SessionLog([(0, CONNECTED)], sent={"a": 5, "b": 6, "c": 9}, succeeded={"a": 5, "c": 10}, failed={"b": 7})
    assert longest_wait_s(log, 1, 30) == 4


def test_a_wait_lasts_until_the_expiry_or_the_end_of_the_run() -> None:
    states = [(0, DISCONNECTED), (20, CONNECTED), (23, DISCONNECTED)]
    assert longest_wait_s(SessionLog(states), 21, 40) == 17
    assert longest_wait_s(SessionLog([*states, (28, EXPIRED)], sent={"a": 22}), 21, 40) == 6
