"""Which replies renew a lease or admit a reconnecting client, and when reports are sent."""

from collections.abc import Callable

import pytest

from tests.replica.leases.server import (
    EPOCH,
    GRANT_MS,
    LEADER,
    LEASE_MS,
    REPORT_MS,
    ROUND_MS,
    SESSION,
    TIMEOUT_MS,
    Server,
)
from zkstore.protocol import messages as m
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE
from zkstore.replica.waiting import NEVER_MS, ConnectionState, Hold

# --- leases ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("voters", "role", "replying", "after_ms", "fields", "is_renewed"),
    [
        (3, m.FOLLOWING, [], 0, {}, False),
        (3, m.FOLLOWING, [3], ROUND_MS, {}, True),
        (3, m.FOLLOWING, [3], 0, {"epoch": EPOCH + 1}, True),
        (3, m.FOLLOWING, [3], 0, {"config_version": None}, True),
        (3, m.FOLLOWING, [3], 0, {"config_version": 2}, False),
        (5, m.FOLLOWING, [LEADER], 0, {}, False),
        (5, m.FOLLOWING, [3, 4], ROUND_MS - 1, {}, True),
        (5, m.FOLLOWING, [3, 4], ROUND_MS, {}, False),
        (5, m.FOLLOWING, [LEADER, 3], ROUND_MS, {}, True),
        (5, m.FOLLOWING, [LEADER, 3], ROUND_MS, {"epoch": EPOCH + 1}, False),
        (5, m.LOOKING, [LEADER, 3], ROUND_MS, {}, False),
        (7, m.FOLLOWING, [LEADER, 3], 0, {}, False),
    ],
)
def test_a_lease_is_renewed_by_a_quorum_whose_grants_no_restart_can_have_erased(
    voters: int, role: int, replying: list[int], after_ms: int, fields: dict[str, int], is_renewed: bool
) -> None:
    server = Server(voters, role)
    connection = server.connect()
    touch = server.at(1_000).turn(SESSION)
    server.at(1_000 + after_ms).confirm(touch, *replying, **fields)
    assert connection.lease_ms == (1_000 + LEASE_MS if is_renewed else LEASE_MS)


def test_a_repeat_does_not_make_late_replies_prompt_nor_the_lease_longer() -> None:
    server = Server(5)
    connection = server.connect()
    first = server.at(1_000).turn(SESSION)
    assert server.at(999 + ROUND_MS).repeat() is None
    second = server.at(1_000 + ROUND_MS).repeat()
    server.confirm(first, 3, 4)
    assert connection.lease_ms == LEASE_MS
    server.confirm(second, 3, 4)
    assert connection.lease_ms == 1_000 + LEASE_MS and second.age_ms == ROUND_MS


def test_a_late_confirmation_does_not_shorten_a_lease() -> None:
    server = Server()
    connection = server.connect()
    first, second = server.at(1_000).turn(SESSION), server.at(2_000).turn(SESSION)
    server.confirm(second, 3)
    server.confirm(first, 3)
    assert connection.lease_ms == 2_000 + LEASE_MS


@pytest.mark.parametrize(("now_ms", "reason"), [(GRANT_MS - 1, None), (GRANT_MS, "its session may have expired")])
def test_a_lease_is_not_renewed_once_its_grants_may_have_ended(now_ms: int, reason: str | None) -> None:
    server = Server()
    connection = server.connect()
    server.at(now_ms).leases.hold(connection, is_ping=True)
    server.confirm(server.turn(), 3)
    assert connection.end_reason == reason and len(connection.out) == (reason is None)


@pytest.mark.parametrize(("thirds", "limit_ms"), [(1, 9_000), (2, GRANT_MS)])
def test_a_client_without_a_lease_is_sent_away_on_time(thirds: int, limit_ms: int) -> None:
    server = Server()
    server.connect()
    server.at(limit_ms - 1).leases.send_away(thirds)
    assert server.by_session
    server.at(limit_ms).leases.send_away(thirds)
    assert not server.by_session


def test_a_local_session_needs_no_lease_and_is_not_reported() -> None:
    server = Server()
    assert server.connect(8, is_local=True).lease_ms == NEVER_MS and server.turn(8) is None


@pytest.mark.parametrize("is_ping", [False, True])
@pytest.mark.parametrize(("after_ms", "is_in_time"), [(LEASE_MS, True), (LEASE_MS + 1, False)])
def test_a_held_client_goes_on_if_its_new_lease_still_lasts_and_is_otherwise_reported_again(
    after_ms: int, is_in_time: bool, is_ping: bool
) -> None:
    server = Server()
    connection = server.connect()
    server.at(6_000).leases.hold(connection, is_ping=is_ping)
    touch = server.turn()
    server.at(6_000 + after_ms).confirm(touch, 3)
    goes_on = bool(connection.out) if is_ping else connection.flow.hold is None
    assert goes_on == is_in_time == (server.turn() is None)


def test_a_late_confirmation_does_not_report_a_silent_client_again() -> None:
    server = Server()
    server.connect()
    touch = server.turn(SESSION)
    server.at(LEASE_MS + 1).confirm(touch, 3)
    assert server.turn() is None


def test_renewing_a_valid_lease_releases_no_request_that_waits_for_a_leader() -> None:
    server = Server(role=m.LOOKING)
    connection = server.connect()
    server.gate.hold(connection, Hold.QUORUM)
    server.confirm(server.at(LEASE_MS).turn(SESSION), 3)
    assert connection.flow.hold is Hold.QUORUM


# --- reconnecting clients -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("role", "epoch", "is_admitted"),
    [(m.LEADING, EPOCH, True), (m.LEADING, EPOCH + 1, False), (m.FOLLOWING, EPOCH, False)],
)
def test_the_voters_replies_resume_a_session_only_at_a_leader_that_has_no_successor(
    role: int, epoch: int, is_admitted: bool
) -> None:
    server = Server(role=role)
    connection = server.resume()
    server.confirm(server.turn(), 2, 3, epoch=epoch)
    assert (connection.state is ConnectionState.SERVING) == is_admitted
    assert bool(server.on_links) == (role != m.LEADING)


@pytest.mark.parametrize("session_id", [SESSION, 0], ids=["known", "unknown"])
def test_the_leaders_reply_stands_for_a_quorum(session_id: int) -> None:
    server = Server(5)
    connection = server.resume(session_id)
    server.leases.on_touched(server, LEADER, m.Touched(m.TOUCHED, server.turn().ticket, EPOCH), is_of_quorum=True)
    assert connection.state is ConnectionState.SERVING


@pytest.mark.parametrize(("after_ms", "epoch", "replies"), [(10_000, EPOCH, 1), (10_001, EPOCH, 0), (0, EPOCH + 1, 0)])
def test_a_leader_answers_for_a_quorum_that_confirms_it_within_the_sync_limit(
    after_ms: int, epoch: int, replies: int
) -> None:
    server, sent = Server(5, m.LEADING), []
    server.leases.pass_on(server, 3, m.Touch(m.TOUCH, 99, 0, ()), sent.append)
    assert server.at(after_ms).repeat() is None and sent == []
    server.confirm(server.on_links[0], 4, 5, epoch=epoch)
    assert sent == [m.Touched(m.TOUCHED, 99, EPOCH)] * replies


def test_a_handshake_that_waits_for_the_leader_is_reported_whenever_its_lease_is_over() -> None:
    server = Server()
    server.resume()
    server.confirm(server.turn(), 3)
    server.at(LEASE_MS).repeat()
    assert server.turn() is None
    server.at(LEASE_MS + 1).repeat()
    assert server.turn().sessions == ((TIMEOUT_MS, (SESSION,)),)


def test_reconnecting_clients_are_reported_at_once_until_four_reports_wait_for_the_leader() -> None:
    server = Server()
    for _ in range(4):
        server.resume()
        server.confirm(server.turn(), 3)
    server.resume()
    assert server.turn() is None
    assert server.at(REPORT_MS).turn().resumed == (SESSION,)


# --- reports --------------------------------------------------------------------------------------


def test_active_sessions_are_reported_eight_times_a_tick_and_at_once_after_a_quiet_time() -> None:
    server = Server()
    assert server.turn(SESSION) and server.at(REPORT_MS - 1).turn(SESSION) is None
    assert server.at(REPORT_MS).turn() and server.at(1_000).turn() is None
    assert server.turn(SESSION) and server.on_links == []


@pytest.mark.parametrize(("round_trip_ms", "reports"), [(0, 4), (2 * REPORT_MS, 6)])
def test_an_outage_builds_no_backlog_of_reports(round_trip_ms: int, reports: int) -> None:
    server = Server()
    touch = server.turn(SESSION)
    server.at(round_trip_ms).confirm(touch, 3)
    assert sum(server.at(second * 1_000).turn(SESSION) is not None for second in range(1, 10)) == reports


@pytest.mark.parametrize("arrive", [Server.connect, Server.resume])
def test_sessions_that_do_not_fit_into_a_report_are_due_at_once(arrive: Callable[[Server, int], object]) -> None:
    server = Server()
    for session_id in range(1, SESSIONS_PER_MESSAGE + 2):
        arrive(server, session_id)
    server.turn(*server.by_session)
    assert server.leases.next_due_ms == server.now_ms
    assert server.turn().sessions == ((TIMEOUT_MS, (SESSIONS_PER_MESSAGE + 1,)),)


def test_an_idle_server_is_woken_only_to_send_or_repeat_a_report() -> None:
    server = Server()
    assert server.leases.next_due_ms == NEVER_MS
    connection = server.resume()
    assert server.leases.next_due_ms == 0
    touch = server.turn()
    assert server.at(ROUND_MS).leases.next_due_ms == NEVER_MS
    assert server.at(ROUND_MS + 1).leases.next_due_ms <= server.now_ms
    server.confirm(touch, 3)
    assert server.leases.next_due_ms <= server.now_ms, "the leader has yet to reply"
    connection.end(None)
    assert server.repeat() is None and server.leases.next_due_ms == NEVER_MS


@pytest.mark.parametrize(("outage_ms", "is_reported"), [(1_999, True), (2_000, False)])
def test_a_client_that_has_left_is_not_reported_after_an_outage_of_a_tick(outage_ms: int, is_reported: bool) -> None:
    server = Server()
    server.turn(SESSION)
    server.leases.tell_voters(SESSION)
    server.at(outage_ms).repeat()
    assert (server.turn() is not None) == is_reported


@pytest.mark.parametrize(
    ("age_ms", "has_leases", "times_out"), [(0, True, False), (1_000, True, True), (1_000, False, False)]
)
def test_a_repeated_report_moves_a_deadline_only_at_a_leader_that_ignores_grants(
    age_ms: int, has_leases: bool, times_out: bool
) -> None:
    server = Server(role=m.LEADING)
    server.state.keeps_connections = has_leases
    server.tracker.add(SESSION, TIMEOUT_MS, 0)
    server.at(1_000).leases.answer(server, m.Touch(m.TOUCH, 1, age_ms, ((TIMEOUT_MS, (SESSION,)),)))
    assert server.tracker.expired(TIMEOUT_MS + 500, 1) == [SESSION] * times_out
