"""Lays out a page of the manual for a terminal, so that no word is cut off and code can be copied unchanged."""

import re
from collections.abc import Sequence
from typing import ClassVar, Final

from rich import box
from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import CodeBlock, Markdown, MarkdownElement, TableElement
from rich.padding import Padding
from rich.syntax import Syntax
from rich.table import Table
from rich.text import Text

_GAP: Final = 3  # the characters between two columns of a table
_PROSE_MIN: Final = 28
"""The narrowest column for sentences. A table with narrower columns is harder to read than a list."""

_FILLING: Final = re.compile(r" +((?:\x1b\[[\d;]*m)*)$", re.MULTILINE)
"""Matches the spaces with which rich pads a line. The group has the colour codes after them, which must stay."""
_PAGE_LINK: Final = re.compile(r"(?<!\w)\[([^][]++)\]\((?:([\w-]++)\.md)?(?:#[\w-]++)?\)")
"""Matches `[text](topic.md)`, `[text](topic.md#section)` and `[text](#section)`. The groups are text and topic."""


def laid_out(markdown: str, width: int) -> str:
    """Return the text styled for a terminal, in lines of at most `width` columns."""
    markdown = _PAGE_LINK.sub(_link_text, markdown)
    console = Console(width=width, force_terminal=True)
    with console.capture() as captured:
        console.print(_ManualPage(markdown, code_theme="ansi_dark"))
    return _FILLING.sub(r"\1", captured.get())


def _link_text(link: re.Match[str]) -> str:
    """Replace a relative link, which a terminal cannot follow, with the command that shows the page."""
    text, topic = link.groups()
    if topic is None or text == f"`{topic}`":  # a section of this page, or a row of the index
        return text
    command = f"`zkstore manual {topic}`"
    return command if text.lower() == topic else f"{text} ({command})"


class _WholeTable(TableElement):
    """A table that never breaks a word.

    If the columns do not fit side by side, it is shown as a list, with each row's other cells below the first cell.
    """

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        assert self.header is not None and self.header.row is not None, "Markdown has no table without a header"
        headings = [cell.content for cell in self.header.row.cells]
        rows = [[cell.content for cell in row.cells] for row in (self.body.rows if self.body else ())]
        widths = _widths(list(zip(headings, *rows, strict=True)), options.max_width - _GAP * (len(headings) - 1))
        if widths is None:
            for first, *rest in rows:
                yield Text.assemble(first, style="bold")
                for heading, cell in zip(headings[1:], rest, strict=True):
                    if cell.plain:
                        label = f"{heading.plain}: " if len(rest) > 1 else ""
                        yield Padding(Text.assemble((label, "dim"), cell), (0, 0, 0, 4))
            return
        table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False)
        for heading, width in zip(headings, widths, strict=True):
            table.add_column(heading, width=width, overflow="fold")
        for row in rows:
            table.add_row(*row)
        yield table


def _widths(columns: Sequence[Sequence[Text]], room: int) -> list[int] | None:
    """Return the width of each column, or None if a word would be broken or a prose column would be too narrow."""
    wanted = [max(1, *(cell.cell_len for cell in column)) for column in columns]
    longest = [max((len(word) for cell in column for word in cell.plain.split()), default=1) for column in columns]
    widths = [max(word, min(whole, _PROSE_MIN)) for word, whole in zip(longest, wanted, strict=True)]
    if sum(widths) > room:
        return None
    while sum(widths) < room and widths != wanted:
        tightest = max(range(len(widths)), key=lambda at: wanted[at] / widths[at])
        widths[tightest] += 1
    return widths


class _PlainCode(CodeBlock):
    """A code block without a margin, because the margin would become part of a copied program."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        yield Syntax(str(self.text).rstrip(), self.lexer_name, theme=self.theme, word_wrap=True)


class _ManualPage(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "table_open": _WholeTable,
        "fence": _PlainCode,
    }
