"""Writes the manual's tables, such as those of settings, metrics and commands, and the client's reference.

    python -m tools update-manual

A page marks each part with `<!-- generated: NAME -->` and `<!-- end -->`. Run this after you change one of the sources;
a test fails while a page is out of date.
"""

import argparse
import re
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from tools.apache.differences import CONFIGURATION, DIFFERENCES, KnownDifference
from tools.harness.checkers.definitions import INVARIANTS
from tools.release import command_tables
from tools.release.client_reference import reference, testing_reference
from zkstore import manual
from zkstore.admin.metrics import FILES
from zkstore.cli.main import BY_TASK
from zkstore.server.config import settings
from zkstore.server.config.unsupported_settings import UNSUPPORTED, UNSUPPORTED_ON_MEMBERS, Handling, Unsupported
from zkstore.server.metrics.metric import Metric
from zkstore.server.metrics.table import SECTIONS
from zkstore.settings.declaration import Setting

_GENERATED: Final = re.compile(r"^(<!-- generated: ([^\n]+) -->)$.*?^<!-- end -->$", re.MULTILINE | re.DOTALL)
_MARKUP: Final = re.compile(r"`[^`]*`|[^\s`]*[*<\[][^\s`]*(?<![.,;:])")

CHART_FILES: Final = Path(__file__).parents[1] / "image/chart/files"
"""Copies of the alerts and the dashboard. Links would dangle in a chart that is copied elsewhere."""


def refreshed(source: str) -> str:
    """Return the text of a page with all generated parts brought up to date."""
    return _GENERATED.sub(lambda part: f"{part[1]}\n\n{_PARTS[part[2]]()}\n\n<!-- end -->", source)


def main(arguments: Sequence[str] = ()) -> None:
    argparse.ArgumentParser(description="Refreshes the generated parts of manual and chart.").parse_args(arguments)
    for topic in (manual.INDEX, *manual.TOPICS):
        source = manual.source(topic)
        if (text := refreshed(source)) != source:
            path = Path(manual.__file__).with_name(f"{topic}.md")
            path.write_text(text, encoding="utf-8")
            print(f"updated {path}")
    for path in CHART_FILES.iterdir():
        if (content := (FILES / path.name).read_bytes()) != path.read_bytes():
            path.write_bytes(content)
            print(f"updated {path}")


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table. Cells are escaped, so their text cannot break the layout."""
    lines = [heading, ["---"] * len(heading), *rows]
    return "\n".join(f"| {' | '.join(map(_cell, line))} |" for line in lines)


def _joined(rows: Iterable[Sequence[str]]) -> list[Sequence[str]]:
    """Join the rows that differ only in their first cell."""
    first_cells: dict[tuple[str, ...], list[str]] = {}
    for first, *others in rows:
        first_cells.setdefault(tuple(others), []).append(first)
    return [(", ".join(firsts), *others) for others, firsts in first_cells.items()]


def _cell(text: str) -> str:
    """Format as code any word that Markdown would read as a link, a tag or emphasis, and link the pages named."""
    text = _MARKUP.sub(lambda word: word[0] if "`" in word[0] else f"`{word[0]}`", text).replace("|", "\\|")
    return re.sub(r"`?zkstore manual ([\w-]+)`?", r"[\1](\1.md)", text)


def _index() -> str:
    parts = []
    for heading, pages in manual.PARTS.items():
        rows = (f"| [`{topic}`]({topic}.md) | {_cell(tasks)} |" for topic, tasks in pages.items())
        parts += [f"## {heading}", "\n".join([table(("topic", "contents"), ()), *rows])]
    return "\n\n".join(parts)


def _command_line() -> str:
    def item(name: str, summary: str) -> str:
        topic = manual.find(name)
        return f"- [`{name}`]({topic}.md): {summary}" if topic else f"- `{name}`: {summary}"

    parts = []
    for task, commands in BY_TASK.items():
        parts += [f"## {task}", "\n".join(item(name, summary) for name, (_, summary) in commands.items())]
    return "\n\n".join(parts)


def _invariants() -> str:
    """The rows leave out the simulator's checks of sessions and forks, whose rules the manual states elsewhere."""
    rows = ((name, f"{text[0].upper()}{text[1:]}.") for name, text in INVARIANTS.items() if name[0] in "IR")
    return table(("name", "what holds"), rows)


def _settings() -> str:
    rows = (
        (f"`{setting.key}`", f"`{setting.field}`", setting.help, _default(setting)) for setting in settings.SETTINGS
    )
    return table(("in zoo.cfg", "short name", "meaning", "default"), rows)


def _default(setting: Setting) -> str:
    return f"`{setting.default}`" if isinstance(setting.default, Path) else setting.default_text


def _foreign_settings() -> str:
    def rows(entries: Iterable[Unsupported]) -> Iterable[Sequence[str]]:
        return _joined((f"`{entry.pattern}`", _VERDICTS[entry.handling], entry.reason) for entry in entries)

    heading = "setting", "result", "why"
    return "\n\n".join(
        (
            table(heading, rows(UNSUPPORTED)),
            "On a member of an ensemble, these rows take precedence over the table above:",
            table(heading, rows(UNSUPPORTED_ON_MEMBERS)),
        )
    )


_VERDICTS: Final = {
    Handling.REFUSED: "an error",
    Handling.WARNED: "a warning",
    Handling.IGNORED: "ignored",
}


def _differences(known: Iterable[KnownDifference]) -> str:
    return table(("zkstore", "why"), ((each.what, each.why) for each in known))


def _metrics() -> str:
    sections = []
    for heading, metrics in SECTIONS.items():
        rows = _joined((f"`{_with_label(metric)}`", metric.kind, metric.meaning) for metric in metrics)
        sections.append(f"## {heading}\n\n{table(('name', 'type', 'what it is'), rows)}")
    return "\n\n".join(sections)


def _with_label(metric: Metric) -> str:
    return f"{metric.name}{{{metric.label}}}" if metric.label else metric.name


def _alerts() -> str:
    pattern = r'- alert: (\w+)\n.*?description: "([^"]*)"\s+action: "([^"]*)"'
    rows = re.findall(pattern, (FILES / "alerts.yml").read_text(), re.DOTALL)
    return table(("alert", "what it means", "what to do"), rows)


def _admin_commands() -> str:
    heading = "command", "aliases", "method", "what it shows or does"
    return f"{table(heading, command_tables.admin_commands())}\n\n{command_tables.public_commands()}"


_PARTS: Final[dict[str, Callable[[], str]]] = {
    "client reference": reference,
    "testing reference": testing_reference,
    "settings": _settings,
    "foreign settings": _foreign_settings,
    "index": _index,
    "command line": _command_line,
    "invariants": _invariants,
    "differences": lambda: _differences(each for each in DIFFERENCES.values() if not each.is_in_3_9),
    "differences from older releases": lambda: _differences(each for each in DIFFERENCES.values() if each.is_in_3_9),
    "differences in configuration": lambda: _differences(CONFIGURATION),
    "metrics": _metrics,
    "alerts": _alerts,
    "admin commands": _admin_commands,
    "four-letter words": command_tables.four_letter_words,
}

if __name__ == "__main__":
    main()
