"""Asks four-letter words of a server in memory."""

from tests.admin.recorded_server import RecordedServer
from zkstore.admin.four_letter_words import FourLetterWords
from zkstore.server.view import ServerView


def ask(word: bytes, view: ServerView | None = None) -> str:
    return answer(FourLetterWords(view or RecordedServer(), {"*"}), word)


def answer(words: FourLetterWords, word: bytes) -> str:
    said = words.run(word)
    assert said is not None
    return (said if isinstance(said, bytes) else b"".join(said)).decode()
