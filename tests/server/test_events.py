"""The lines about elections and catch-ups."""

import logging

import pytest

from zkstore.consensus.progress import CatchUpMeter, Received
from zkstore.server.events import Events

LOGGER = logging.getLogger(__name__)


def test_an_election_names_its_first_cause_and_the_whole_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.server.events.monotonic_ms", iter([1_000, 1_250]).__next__)
    events = Events()
    events.on_looking("the server is starting")
    events.on_serving(LOGGER, 1, "it follows")
    events.on_looking("the link broke")
    events.on_looking("an attempt failed")
    events.on_serving(LOGGER, 2, "it follows")
    assert [(each["kind"], each["text"]) for each in events.recent] == [
        ("join", "it follows; clients are served"),
        ("election", "it follows; clients are served again after 250 ms. Cause: the link broke"),
    ]


def test_a_catch_up_adds_up_a_snapshot_and_the_log_after_it() -> None:
    events, received = Events(), Received(0x1F, 100, 130)
    events.on_caught_up(LOGGER, 1, "server 2", received)
    CatchUpMeter(received, is_snapshot=True).add(2048, 2048)
    for txns in (3, 4):
        CatchUpMeter(received, is_snapshot=False).add(50, txns)
    events.on_caught_up(LOGGER, 1, "server 2", received)
    (event,) = events.recent
    assert event["text"].endswith("0x1f by a snapshot of 2.0 KiB and the log: 7 txns in 2 segments, 100 B, in 30 ms")


def test_the_clients_wait_includes_the_silence_of_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.server.events.monotonic_ms", iter([5_000, 5_080]).__next__)
    events = Events()
    events.on_serving(LOGGER, 1, "it follows")
    events.on_looking("silence", 2_000)
    events.on_serving(LOGGER, 2, "it follows")
    assert "again after 2080 ms" in events.recent[-1]["text"]
