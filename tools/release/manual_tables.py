"""Writes the manual's tables, such as those of settings, metrics and commands, and the client's reference.

    python -m tools update-manual

A page marks each part with `<!-- generated: NAME -->` and `<!-- end -->`. Run this after you change one of the sources;
a test fails while a page is out of date.
"""

import argparse
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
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
_RARE_METRICS: Final = re.compile(
    r"throttle|_token_|_probability|stale_requests|^ensemble_auth|^non_mtls|_tls_handshake|^sessionless|^restore_"
    r"|^snapshot_|_response_size|_proposal_size|^ttl_|^node_|^sync_processor|revalidate|^learner_|_non_voting"
)
"""The manual only names these metrics. The server describes each in its reply to /metrics."""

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
    def described(entries: Sequence[Unsupported]) -> Iterator[str]:
        def names(handling: Handling) -> str:
            return ", ".join(f"`{entry.pattern}`" for entry in entries if entry.handling is handling)

        warned = ((f"`{entry.pattern}`", entry.reason) for entry in entries if entry.handling is Handling.WARNED)
        yield f"**The server does not start with:** {names(Handling.REFUSED)}."
        yield table(("it warns of", "why"), _joined(warned))
        yield f"**It ignores:** {names(Handling.IGNORED)}."

    members = "### In an ensemble\n\nOn a member of an ensemble, these entries take precedence over those above."
    return "\n\n".join((*described(UNSUPPORTED), members, *described(UNSUPPORTED_ON_MEMBERS)))


def _differences(known: Iterable[KnownDifference]) -> str:
    return table(("zkstore", "why"), ((each.what, each.why) for each in known if not each.is_rare))


def _metrics() -> str:
    parts = []
    for heading, metrics in SECTIONS.items():
        names: dict[str, list[str]] = {"Also": [], "Copies of other metrics": [], "Always 0": []}
        rows = []
        for metric in metrics:
            name = f"`{_with_label(metric)}`"
            if metric.meaning.startswith("always 0"):
                names["Always 0"].append(name)
            elif metric.meaning.startswith("same as"):
                names["Copies of other metrics"].append(name)
            elif _RARE_METRICS.search(metric.name):
                names["Also"].append(name)
            else:
                rows.append((name, metric.kind, metric.meaning.partition(". ")[0]))
        parts.append(f"## {heading}")
        if rows:
            parts.append(table(("name", "type", "what it is"), _joined(rows)))
        parts += [f"{label}: {', '.join(each)}." for label, each in names.items() if each]
    return "\n\n".join(parts)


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
