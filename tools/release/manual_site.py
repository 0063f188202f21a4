"""MkDocs hooks that build a web site from the manual's pages; see mkdocs.yml."""

import re
import textwrap
from collections.abc import MutableMapping
from typing import Final

from zkstore import manual

_FENCE_OR_LIST_ITEM: Final = re.compile(r"^```(?s:.*?)^```$|^((- |\d+\. ).*\n)((?:\n* +.*\n)+)", re.MULTILINE)
_STYLE: Final = """<style>
.rst-content table.docutils :is(td, th, code) { white-space: normal }
.wy-nav-content { max-width: 1000px }
.wy-side-nav-search { position: sticky; top: 0 }
.wy-side-scroll { scroll-padding-top: 150px }
</style>"""


def on_config(config: MutableMapping[str, object]) -> None:
    """Take the navigation from the table of topics."""
    parts = [{heading: [f"{topic}.md" for topic in pages]} for heading, pages in manual.PARTS.items()]
    config["nav"] = [f"{manual.INDEX}.md", *parts]


def on_page_markdown(markdown: str, **_: object) -> str:
    """Adapt lists. The pages are CommonMark, but MkDocs needs an item's content indented by four spaces."""
    return _FENCE_OR_LIST_ITEM.sub(_indented, markdown)


def on_post_page(html: str, **_: object) -> str:
    """Adjust the theme, which would cut off wide tables and scroll the search field out of view."""
    return html.replace("</head>", f"{_STYLE}</head>", 1)


def _indented(match: re.Match[str]) -> str:
    first_line, marker, content = match.groups()
    if marker is None:
        return match[0]
    end = "\n" if "\n\n" in match[0] else ""  # Otherwise the next item would join this item's last paragraph.
    return f"{first_line}{textwrap.indent(content, ' ' * (4 - len(marker)))}{end}"
