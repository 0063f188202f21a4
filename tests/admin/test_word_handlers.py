"""The handlers through which client connections run four-letter words."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.admin.test_four_letter_words import RecordedServer
from tests.replica.world import World
from zkstore.admin.four_letter_words import word_handlers
from zkstore.server.config.config import Config
from zkstore.server.stats import ConnectionStats, DirectorySizes


class Broken(RecordedServer):
    """A server whose disk and connection stats raise an error."""

    def directory_sizes(self) -> DirectorySizes:
        raise PermissionError(13, "Permission denied")

    def connections(self) -> Iterable[ConnectionStats]:
        raise RuntimeError("dictionary changed size during iteration")


@pytest.mark.parametrize("word", [b"dirs", b"conf", b"cons", b"stat", b"dump"])
def test_a_word_that_fails_closes_only_its_own_connection(word: bytes, caplog: pytest.LogCaptureFixture) -> None:
    world = World()
    client = world.client()
    client.create(b"/a", b"here")
    world.replica.words.update(word_handlers(Config(data_dir=Path("data"), four_letter_words=frozenset("*")), Broken()))

    with caplog.at_level(logging.ERROR):
        for _ in range(3):
            asking = world.raw_client()
            asking.receive(word)
            assert asking.is_ended
            assert asking.output() == b""
            assert word.decode() in str(asking.connection.end_reason)

    assert len(caplog.records) == 1, "whoever asks every second must not fill the log"
    assert client.get_data(b"/a").data == b"here"
    asking = world.raw_client()
    asking.receive(b"ruok")
    assert asking.output() == b"imok"
