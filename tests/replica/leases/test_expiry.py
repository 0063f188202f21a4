"""The grants of a voter, their recovery after a restart, and the check that precedes an expiry."""

from unittest.mock import Mock

import pytest

from tests.replica.leases.server import GRANT_MS, ROUND_MS, SESSION, TIMEOUT_MS, Server
from zkstore.model.tree import SessionRecord
from zkstore.protocol.messages import EXPIRY_REPLY, ExpiryCheck, ExpiryReply
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.host import SESSIONS_PER_MESSAGE


@pytest.mark.parametrize(("told_ms", "left_ms"), [(500, 500), (5_000, 2_000)])
def test_recovery_shortens_a_presumption_and_never_prolongs_it(told_ms: int, left_ms: int) -> None:
    settings = Mock(tick_ms=2_000, session_timeout_ms_max=40_000)
    tree = Mock(sessions={7: SessionRecord(4_000, b"")})
    replica = Mock(now_ms=0, time_ms=0, settings=settings, tree=tree)
    expiry, voters = Expiry(replica), Mock(state=Mock(voters={2}))
    replica.now_ms = 3_000
    expiry.ask_for_grants(voters)
    (check,) = voters.send_to_voters.call_args.args
    expiry.on_reply(voters, 2, ExpiryReply(EXPIRY_REPLY, check.ticket, (told_ms,)))
    expiry.ask_for_grants(voters)
    assert expiry.answer(check).left_ms == (left_ms,)


def test_a_new_session_prolongs_no_other_during_a_presumption_and_a_restart_of_the_timeouts_prolongs_both() -> None:
    tree = Mock(sessions=dict.fromkeys((7, 8), SessionRecord(4_000, b"")))
    replica = Mock(now_ms=0, time_ms=0, settings=Mock(tick_ms=2_000), tree=tree)
    expiry = Expiry(replica)
    replica.now_ms = 500
    expiry.on_created(8, 4_000)
    assert [expiry.last_active(each)[0] for each in (7, 8)] == [0, 500]
    expiry.restart_timeouts(300)
    assert [expiry.last_active(each)[0] for each in (7, 8)] == [300, 500]


def reply(server: Server, check: ExpiryCheck, voter: int, *left_ms: int) -> None:
    server.leases.on_gossip(server, voter, ExpiryReply(EXPIRY_REPLY, check.ticket, left_ms))


def checking(server: Server) -> ExpiryCheck:
    """Return the check that a leader sends as soon as its own grant has ended."""
    assert server.at(GRANT_MS - 1).expiry.wait_ms(SESSION) and server.turn() is None
    assert server.at(GRANT_MS).expiry.wait_ms(SESSION)
    return server.turn()


def recovering(server: Server) -> ExpiryCheck | None:
    server.gossip.clear()
    server.expiry.ask_for_grants(server)
    return server.gossip[0] if server.gossip else None


@pytest.mark.parametrize(
    ("voters", "replies", "expires"),
    [
        (1, {}, True),
        (3, {}, False),
        (3, {2: [-100]}, True),
        (3, {2: [-99], 3: [0]}, False),
        (3, {2: [-100, -100], 3: []}, False),
        (5, {2: [-100], 3: [1]}, False),
        (5, {2: [-100], 3: [1], 4: [-100]}, True),
    ],
)
def test_a_session_expires_only_if_a_quorum_had_no_grant_left_when_the_check_was_sent(
    voters: int, replies: dict[int, list[int]], expires: bool
) -> None:
    server = Server(voters)
    check = checking(server)
    for voter, left_ms in replies.items():
        reply(server.at(GRANT_MS + 100), check, voter, *left_ms)
    assert (server.expiry.wait_ms(SESSION) == 0) == expires


def test_a_report_that_reaches_the_leader_after_the_agreement_saves_the_session() -> None:
    server = Server()
    reply(server, checking(server), 2, 0)
    server.expiry.grant([SESSION], TIMEOUT_MS)
    assert server.expiry.wait_ms(SESSION) > 0


@pytest.mark.parametrize(("before_ms", "counts"), [(GRANT_MS, True), (GRANT_MS + 1, False)])
def test_the_reply_to_a_forgotten_check_is_ignored(before_ms: int, counts: bool) -> None:
    server = Server()
    check = checking(server)
    server.expiry.forget_ended(before_ms)
    reply(server, check, 2, 0)
    assert (server.expiry.wait_ms(SESSION) == 0) == counts


@pytest.mark.parametrize(("new_ms", "kept_ms"), [(TIMEOUT_MS - 1_001, TIMEOUT_MS), (TIMEOUT_MS - 1_000,) * 2])
def test_a_report_changes_the_timeout_unless_that_would_shorten_the_grant(new_ms: int, kept_ms: int) -> None:
    server = Server()
    server.expiry.grant([SESSION], TIMEOUT_MS)
    server.at(1_000).expiry.grant([SESSION], new_ms)
    assert server.grant_end_ms() == GRANT_MS and server.leases.timeout_ms(SESSION) == kept_ms


@pytest.mark.parametrize(("now_ms", "asks"), [(ROUND_MS - 1, False), (ROUND_MS, True), (40_000, True), (40_001, False)])
def test_a_restarted_voter_asks_for_grants_from_a_round_on_until_the_longest_timeout(now_ms: int, asks: bool) -> None:
    assert (recovering(Server().at(now_ms)) is not None) == asks


@pytest.mark.parametrize(
    ("left_ms", "at_once_ms", "at_tick_ms"),
    [([100, 200], GRANT_MS, GRANT_MS), ([900, 100, 200], GRANT_MS, 1_900), ([900, 100, 200, 300], 1_300, 1_300)],
)
def test_a_restarted_voter_takes_the_longest_grant_of_a_quorum_of_others_and_waits_a_moment_for_the_best_quorum(
    left_ms: list[int], at_once_ms: int, at_tick_ms: int
) -> None:
    server = Server(5).at(1_000)
    check = recovering(server)
    for voter, each in enumerate(left_ms, start=2):
        reply(server, check, voter, each)
    assert server.grant_end_ms() == at_once_ms
    assert recovering(server) is None and server.grant_end_ms() == at_tick_ms


@pytest.mark.parametrize(("has_asked", "end_ms"), [(False, 1_100), (True, 1_000 + GRANT_MS)])
def test_a_new_sessions_time_is_corrected_by_the_others_only_if_they_are_asked_about_it(
    has_asked: bool, end_ms: int
) -> None:
    server = Server().at(1_000)
    check = recovering(server) if has_asked else None
    server.tree.sessions[8] = SessionRecord(TIMEOUT_MS, b"")
    server.expiry.on_created(8, TIMEOUT_MS)
    check = check or recovering(server)
    for voter in (2, 3):
        reply(server, check, voter, *[100] * len(check.session_ids))
    assert server.at(5_000).grant_end_ms(8) == end_ms


@pytest.mark.parametrize(("ended", "is_kept"), [(SESSIONS_PER_MESSAGE + 2, True), (SESSIONS_PER_MESSAGE + 3, False)])
def test_the_grants_of_ended_sessions_are_dropped_once_they_far_outnumber_the_live_ones(
    ended: int, is_kept: bool
) -> None:
    server = Server()
    server.expiry.grant(range(SESSION, SESSION + 1 + ended), 30_000)
    server.expiry.forget_ended(0)
    assert server.leases.timeout_ms(SESSION) == 30_000
    assert (server.leases.timeout_ms(SESSION + 1) == 30_000) == is_kept
