"""A voter's grants after a restart."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from zkstore.model.tree import SessionRecord
from zkstore.protocol.messages import EXPIRY_REPLY, ExpiryReply
from zkstore.replica.leases.expiry import Expiry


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
