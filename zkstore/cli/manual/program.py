"""Finds the requested page, and prints it or shows it in a pager."""

from __future__ import annotations

import difflib
import re
import shutil
import signal
import subprocess
import sys
from typing import Final

from zkstore import manual
from zkstore.cli.common.parsing import Parser

_WIDTH_MAX: Final = 120
_PAGER: Final = ("less", "-RFX")

_EPILOG: Final = """\
TOPIC may also be a command, or a word such as tls or docker.
On a terminal a page is laid out for reading; into a pipe goes plain Markdown.

examples:
  zkstore manual
  zkstore manual ensemble
  zkstore manual configuration | grep snap
"""


def main(arguments: list[str]) -> int:
    """Returns the exit code: 2 for an unknown topic."""
    parser = Parser("manual", "Show a page of the manual, or the list of pages.", epilog=_EPILOG)
    parser.add_argument("topic", nargs="?", metavar="TOPIC", help=", ".join(manual.TOPICS))
    topic = parser.parse(arguments).topic
    if topic is None:
        text = contents()
    elif found := manual.find(topic):
        text = manual.page(found)
    else:
        print(f"zkstore manual: {_unknown(topic)}", file=sys.stderr)
        return 2
    _show(text)
    return 0


def contents() -> str:
    """Return the table of contents, in Markdown."""
    return manual.page(manual.INDEX)


def _unknown(word: str) -> str:
    """Return the error for an unknown topic. It suggests pages by their summaries, names or text, in this order."""
    wanted = re.compile(rf"(?<!\w){re.escape(word)}", re.IGNORECASE)
    near = (
        [topic for topic, summary in manual.TOPICS.items() if wanted.search(summary)]
        or difflib.get_close_matches(word.lower(), manual.TOPICS, n=1, cutoff=0.75)
        or [topic for topic in manual.TOPICS if wanted.search(manual.page(topic))]
    )
    advice = f"did you mean {' or '.join(near[:3])}?" if near else "`zkstore manual` lists the pages"
    return f"there is no page {word!r}; {advice}"


def _show(text: str) -> None:
    if not sys.stdout.isatty():
        sys.stdout.write(text)
        return
    # Imported late, because rich takes longer to load than the rest of this command.
    from zkstore.cli.manual.layout import laid_out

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
