"""Finds a page or searches all pages, and prints the result or shows it in a pager."""

from __future__ import annotations

import difflib
import shutil
import signal
import subprocess
import sys
import textwrap
from typing import Final

from zkstore import manual
from zkstore.cli.common.parsing import Parser
lazy from zkstore.cli.manual.layout import laid_out

_WIDTH_MAX: Final = 120
_HITS_MAX: Final = 20
_EXCERPT_CHARS_MAX: Final = 300
_PAGER: Final = ("less", "-RFX")  # Show colours, quit if the text fits, and leave it on the screen.

_EPILOG: Final = """\
A topic, a command or a keyword such as tls opens its page. Any other words are searched for in all pages.
The output is formatted on a terminal, and is plain Markdown in a pipe.

examples:
  zkstore manual
  zkstore manual ensemble
  zkstore manual disk full
  zkstore manual configuration | grep snap
"""


def main(arguments: list[str]) -> int:
    """Run the command. The exit code is 2 if nothing was found."""
    parser = Parser("manual", "Show a page of the manual, search the manual, or list its pages.", epilog=_EPILOG)
    parser.add_argument("words", nargs="*", metavar="WORDS", help=f"search words, or: {', '.join(manual.TOPICS)}")
    # Search words bypass the parser, because the user may be searching for another command's flag.
    is_search = len(arguments) > 0 and {"-h", "--help"}.isdisjoint(arguments)
    words = [word for word in arguments if word != "--"] if is_search else parser.parse(arguments).words

    query = " ".join(words).strip()
    if not query:
        text = contents()
    elif topic := manual.find(query):
        text = manual.page(topic)
    elif hits := manual.search(query.split()):
        text = _results(hits)
    else:
        if "--" not in arguments:
            parser.parse(arguments)  # If the words contain an unknown flag, report a usage error.
        print(f"zkstore manual: {_unknown(query)}", file=sys.stderr)
        return 2
    _show(text)
    return 0


def contents() -> str:
    """Return the table of contents, in Markdown."""
    return manual.page(manual.INDEX)


def _results(hits: list[manual.Hit]) -> str:
    lines = [
        f"- **{hit.heading}** (`zkstore manual {hit.topic}`): {textwrap.shorten(hit.excerpt, _EXCERPT_CHARS_MAX)}\n"
        for hit in hits[:_HITS_MAX]
    ]
    if len(hits) > _HITS_MAX:
        lines.append(f"\nThese are the best {_HITS_MAX} of {len(hits)} sections. Add a word to narrow the search.\n")
    return "".join(lines)


def _unknown(query: str) -> str:
    near = difflib.get_close_matches(query.lower(), manual.TOPICS, n=1, cutoff=0.75)
    advice = f"did you mean {near[0]}?" if near else "`zkstore manual` lists the pages"
    return f"there is no page {query!r}, and the search found nothing; {advice}"


def _show(text: str) -> None:
    if not sys.stdout.isatty():
        sys.stdout.write(text)
        return
    shown = laid_out(text, min(shutil.get_terminal_size().columns, _WIDTH_MAX))
    if shutil.which(_PAGER[0]) is None:
        sys.stdout.write(shown)
        return
    # Ctrl-C also reaches the pager, which only cancels its search. If this process exited and killed the pager, the
    # terminal would be left without echo.
    before = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        subprocess.run(_PAGER, input=shown.encode(), check=False)
    finally:
        signal.signal(signal.SIGINT, before)
