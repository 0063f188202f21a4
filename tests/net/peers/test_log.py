"""Rate-limited warnings about peers."""

import logging
from types import SimpleNamespace
from typing import cast

import pytest

from zkstore.common.peer_failures import PeerFailureKind
from zkstore.net.peers.connection import PeerConnection
from zkstore.net.peers.frames import LINK
from zkstore.net.peers.log import PeerLog, ReachabilityLog

LOGGER = logging.getLogger("test")
REFUSED = OSError("connection refused")


class Clock:
    """A clock that the test sets."""

    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def log(clock: Clock) -> PeerLog:
    return PeerLog(logging.getLogger("peers"), clock)


def test_the_same_warning_is_repeated_after_a_while_with_a_count(
    log: PeerLog, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    for clock.now_s in (0, 1, 2, 29, 31):
        log.log("no answer")
    assert caplog.messages == ["no answer", "no answer (and 3 more times since the last report)"]


def test_different_warnings_may_share_one_rate_limit(log: PeerLog, caplog: pytest.LogCaptureFixture) -> None:
    log.log("port 7 is refused", about="refused")
    log.log("port 8 is refused", about="refused")
    log.log("port 8 hangs", about="hangs")
    assert caplog.messages == ["port 7 is refused", "port 8 hangs"]


def test_repeated_disconnections_for_one_reason_are_logged_occasionally(
    log: PeerLog, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    for port in (1, 2):
        caller = SimpleNamespace(server_id=3, where=f"10.0.0.7:{port}", purpose=LINK, is_dialled=False)
        log.hung_up(cast(PeerConnection, caller), "its configuration is newer")
    assert caplog.messages == ["the link from server 3 at 10.0.0.7:1 closed: its configuration is newer"]


def test_a_duplicate_server_id_is_distinguished_from_a_broken_connection(
    log: PeerLog, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    here, there = (
        cast(PeerConnection, SimpleNamespace(server_id=2, host=host, run_id=host)) for host in ("10.0.0.2", "10.0.0.4")
    )
    for _ in range(10):  # One process has dialled again and again while this server was frozen.
        log.replaced(here, here)
    for clock.now_s in (0, 50, 100, 150):
        log.replaced(here, there)
    assert caplog.messages == []
    for clock.now_s in (151, 152, 153):
        log.replaced(here, there)
    assert caplog.messages == [
        "two servers seem to have the id 2, and connect alternately from 10.0.0.2 and 10.0.0.4: "
        "give each its own (myid)"
    ]


@pytest.mark.thorough
def test_a_flood_of_different_warnings_costs_no_memory(log: PeerLog, caplog: pytest.LogCaptureFixture) -> None:
    for number in range(1_000):
        log.log(f"stranger {number}")
    assert len(log._seen) <= 256
    log.log("stranger 999")
    assert len(caplog.messages) == 1_000


class ReachabilityFixture:
    """A `ReachabilityLog` with a clock that the test sets."""

    def __init__(self, caplog: pytest.LogCaptureFixture) -> None:
        caplog.set_level(logging.INFO)
        self.now_s = 0.0
        self._caplog = caplog
        self.reach = ReachabilityLog(PeerLog(LOGGER, lambda: self.now_s), LOGGER, lambda: self.now_s)

    def miss(self, *times_s: float) -> list[str]:
        """Report failed dials, and return what was logged."""
        for self.now_s in times_s:
            self.reach.missed(2, "h2:2888", REFUSED, PeerFailureKind.CONNECTION_REFUSED)
        return self._caplog.messages


@pytest.fixture
def reachability(caplog: pytest.LogCaptureFixture) -> ReachabilityFixture:
    return ReachabilityFixture(caplog)


def test_servers_that_start_together_do_not_complain_of_each_other(reachability: ReachabilityFixture) -> None:
    assert reachability.miss(0.0, 0.5, 1.9) == []
    reachability.reach.reached(2)
    assert reachability.miss(2.5, 4.4) == []


def test_a_server_that_stays_unreachable_is_logged_and_so_is_its_return(reachability: ReachabilityFixture) -> None:
    away = "server 2 at h2:2888 cannot be reached: connection refused"
    assert reachability.miss(0.0, 2.0, 4.0, 6.0) == [away]
    assert reachability.miss(32.0) == [away, f"{away} (and 2 more times since the last report)"]
    for _ in range(2):
        reachability.reach.reached(2)
    assert reachability.miss(33.0)[2:] == ["server 2 is reachable again"]
