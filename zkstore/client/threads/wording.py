"""Rewords the async client's docstrings for threads, and chooses the error messages for them."""

import re
from typing import Final

from zkstore.client.mistakes import NotOpenError

_FOR_THREADS: Final = tuple(
    (re.compile(pattern), replacement)
    for pattern, replacement in (
        (r"\b(an?) `async with", "a `with"),
        (r"\basync (with|for|def|function)\b", r"\1"),
        (r"\ban function\b", "a function"),  # what the previous rule leaves of "an async function"
        (r"\bor await (?=\w+\()", "or call "),  # as in "or await open()"
        (r"\bawait ", ""),
        (r"\banext\(", "next("),
        (r"\bconnect\(", "connect_blocking("),
        (r"\bWatch\b", "BlockingWatch"),
        (r"\btask(s?)\b", r"thread\1"),
        (r"the body is cancelled(?: once)?,? and the block raises", "the body goes on, and the block's end raises"),
    )
)
_ABOUT_LOOPS: Final = re.compile(r"cancel|trio|asyncio|`await`")
# One sentence, from a capital or a backtick to its full stop, such as "Under trio it is a `trio.Event`." It may contain
# dots within words, and line breaks, but no blank line.
_SENTENCE: Final = re.compile(r"[A-Z`](?:[^.\n]|\.(?=\S)|\n(?! *\n))*\.(?: |(?=\n)|$)")


def for_threads(text: str) -> str:
    for pattern, replacement in _FOR_THREADS:
        text = pattern.sub(replacement, text)
    return text


def doc_for_threads(doc: str | None) -> str | None:
    """Return `doc` without `await`, and without the sentences that only hold in an event loop."""
    if doc is None:
        return None
    doc = for_threads(doc)
    if _ABOUT_LOOPS.search(doc):
        doc = _SENTENCE.sub(lambda sentence: "" if _ABOUT_LOOPS.search(sentence[0]) else sentence[0], doc)
    return doc


def error_for_threads[E: BaseException](error: E) -> E:
    """Give `error` its message for threads, if it has one, and return it."""
    if isinstance(error, NotOpenError):
        error.args = (error.for_threads,)
    return error
