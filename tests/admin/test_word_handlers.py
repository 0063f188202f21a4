"""The handlers through which client connections run four-letter words."""

import logging
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.admin.asking import ask
from tests.admin.recorded_server import RecordedServer
from tests.replica.flow.turn_taking import turn
from tests.replica.world import World
from zkstore.admin.side_services import word_handlers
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


class Crowded(RecordedServer):
    """A server with thousands of connections, ephemerals and watches."""

    paths = tuple(b"/%d" % number for number in range(2_000))

    def connections(self) -> Iterable[ConnectionStats]:
        return list(super().connections())[:1] * len(self.paths)

    def ephemerals(self) -> Mapping[int, Collection[bytes]]:
        return {1: self.paths}

    def data_watches(self) -> Iterable[tuple[bytes, Collection[int]]]:
        return [(b"/popular", range(len(self.paths)))]

    def watched_paths(self) -> Iterable[tuple[int, Collection[bytes]]]:
        return [(1, self.paths)]


@pytest.mark.parametrize("word", [b"cons", b"stat", b"dump", b"wchc", b"wchp"])
def test_a_long_reply_is_sent_in_slices_and_further_input_is_dropped(word: bytes) -> None:
    world, view = World(is_stepped=True, turn_ns=1), Crowded()
    world.replica.words.update(word_handlers(Config(data_dir=Path("data"), four_letter_words=frozenset("*")), view))
    asking, pieces = world.raw_client(), []
    asking.receive(word)
    while not asking.is_ended:
        turn(world, (asking, b"\n"))
        pieces.append(asking.output())
    assert b"".join(pieces).decode() == ask(word, view)
    assert max(piece.count(b"\n") for piece in pieces) < len(view.paths) / 3
    assert asking.connection.stats.sent == 1


def test_a_word_that_is_not_allowed_is_logged_with_its_client_and_the_setting() -> None:
    world = World()
    view = SimpleNamespace(member=SimpleNamespace(replica=world.replica))
    handlers = word_handlers(Config(data_dir=Path("data")), view)
    for _ in range(3):
        assert b"not in the whitelist" in handlers[b"envi"](world.replica.open_connection(("10.0.0.7", 4000)), b"")
    assert world.replica.client_log.take_lines() == [
        "envi from 10.0.0.7:4000 without a login gets no answer: that four-letter word is not in 4lw.commands.whitelist"
    ]
