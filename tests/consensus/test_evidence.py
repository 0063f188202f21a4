"""How long a leader counts on a follower whose link has ended, and when it blames the link."""

import pytest

from zkstore.consensus.evidence import Evidence
from zkstore.consensus.settings import PeerSettings

SETTINGS = PeerSettings(3)
TICK_MS, LONG_MS, TIMEOUT_MS = SETTINGS.tick_ms, SETTINGS.sync_ms // 2, SETTINGS.silence_ms


def lost_after(silent_ms: int) -> Evidence:
    """Return the evidence of a leader that last heard server 1 at time 0."""
    evidence = Evidence(SETTINGS, running_ms=0)
    evidence.link_heard_ms[7] = 0
    evidence.on_link_lost(7, follower=1, running_ms=silent_ms)
    return evidence


@pytest.mark.parametrize(("silent_ms", "until_ms"), [(0, TICK_MS), (TIMEOUT_MS - 5, TIMEOUT_MS)])
def test_a_follower_gets_a_tick_to_dial_again_within_the_link_timeout(silent_ms: int, until_ms: int) -> None:
    evidence = lost_after(silent_ms)
    assert (evidence.reconnecting(until_ms - 1), evidence.reconnecting(until_ms)) == ({1}, set())


@pytest.mark.parametrize(
    ("silent_ms", "away_ms", "stuck"), [(LONG_MS, TICK_MS, {1}), (LONG_MS - 1, 0, set()), (LONG_MS, TICK_MS + 1, set())]
)
def test_a_silent_link_counts_as_stuck_for_a_while_if_its_follower_is_back_at_once(silent_ms, away_ms, stuck) -> None:
    evidence, joined_ms = lost_after(silent_ms), silent_ms + away_ms
    evidence.on_joined(1, joined_ms)
    assert evidence.stuck_links(joined_ms + 4 * TIMEOUT_MS - 1) == stuck
    assert not evidence.stuck_links(joined_ms + 4 * TIMEOUT_MS)


@pytest.mark.parametrize(("heard_ms", "paused_ms"), [(99, 700), (100, 0)])
def test_a_pause_counts_until_a_quorum_is_heard_after_it(heard_ms: int, paused_ms: int) -> None:
    evidence = Evidence(SETTINGS, running_ms=0)
    evidence.on_paused(700, running_ms=100)
    evidence.on_led(heard_ms)
    assert evidence.paused_ms == paused_ms
