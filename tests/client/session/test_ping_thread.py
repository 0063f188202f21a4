"""Which replies move the deadline while the event loop is blocked."""

import pytest

from zkstore.client.session import ping_thread
from zkstore.client.session.deadline import Deadline, SessionLifetime
from zkstore.errors import NoAuthError, SessionExpiredError, SessionMovedError
from zkstore.protocol.noop_write import XID_PING_THREAD
from zkstore.protocol.records import ReplyHeader


@pytest.mark.parametrize(
    ("code", "left_s"),
    [(0, 9.5), (NoAuthError.code, 9.5), (SessionExpiredError.code, 4.5), (SessionMovedError.code, 4.5)],
)
def test_a_closed_root_is_a_sign_of_life_and_an_expiry_is_none(code: int, left_s: float) -> None:
    thread = ping_thread.PingThread()
    thread.life, thread._in_flight = SessionLifetime(1, Deadline(0, 10), lambda: 5), (5, ping_thread._READ)
    assert thread._take_own(ReplyHeader(XID_PING_THREAD, 0, code).encode())
    assert thread.life.time_left_s == left_s
