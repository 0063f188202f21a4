"""The tables of the manual that are made of the code's own: a page has `{{NAME}}` where one belongs."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from zkstore import manual
from zkstore.admin import metrics as metrics_room
from zkstore.cli.main import COMMANDS
from zkstore.configuration import settings
from zkstore.configuration.config import Config
from zkstore.configuration.ensemble_config import EnsembleConfig
from zkstore.configuration.foreign_settings import (
    FOREIGN_ENSEMBLE_SETTINGS,
    FOREIGN_SETTINGS,
    ForeignSetting,
    SettingVerdict,
)
from zkstore.configuration.settings import ENSEMBLE_FIELDS
from zkstore.manual.differences import CONFIGURATION, DIFFERENCES
from zkstore.server.metrics.metric import Metric
from zkstore.server.metrics.table import SECTIONS

_PLACE: Final = re.compile(r"^\{\{(.+)\}\}$", re.MULTILINE)
_MARKUP: Final = re.compile(r"`[^`]*`|[^\s`]*[*<\[][^\s`]*(?<![.,;:])")


def page(topic: str) -> str:
    """A page of the manual, whole."""
    return _PLACE.sub(lambda place: TABLES[place[1]](), manual.source(topic))


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table in Markdown; whatever stands in a cell stays in it."""
    lines = [heading, ["---"] * len(heading), *rows]
    return "\n".join(f"| {' | '.join(map(_cell, line))} |" for line in lines)


def _cell(text: str) -> str:
    """A word that Markdown would take for a link, a tag or emphasis becomes code."""
    return _MARKUP.sub(lambda word: word[0] if "`" in word[0] else f"`{word[0]}`", text).replace("|", "\\|")


def _commands() -> str:
    return table(("command", "what it does"), ((f"`zkstore {name}`", what) for name, (_, what) in COMMANDS.items()))


def _settings() -> str:
    rows = (
        (f"`{setting.key}`", f"`{setting.field}`", setting.help, _default(setting.field))
        for setting in settings.SETTINGS
    )
    return table(("in zoo.cfg", "short name", "meaning", "default"), rows)


def _default(field: str) -> str:
    owner = EnsembleConfig if field in ENSEMBLE_FIELDS else Config
    if field not in owner.__dataclass_fields__:
        return ""
    value: Any = owner.__dataclass_fields__[field].default
    if value is None or value == frozenset() or value == ():
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, frozenset):
        return ", ".join(sorted(getattr(each, "name", str(each)).replace("TLSv1_", "TLSv1.") for each in value))
    return str(value.value if hasattr(value, "value") else value) if not isinstance(value, Path) else f"`{value}`"


def _foreign_settings() -> str:
    def rows(entries: Iterable[ForeignSetting]) -> Iterable[Sequence[str]]:
        return ((f"`{entry.pattern}`", _VERDICTS[entry.verdict], entry.reason) for entry in entries)

    heading = "setting", "result", "why"
    return "\n\n".join(
        (
            table(heading, rows(FOREIGN_SETTINGS)),
            "On a member of an ensemble, these rows come first:",
            table(heading, rows(FOREIGN_ENSEMBLE_SETTINGS)),
        )
    )


_VERDICTS: Final = {
    SettingVerdict.REFUSED: "refused, unless it is off",
    SettingVerdict.WARNED: "a warning",
    SettingVerdict.PASSED_OVER: "ignored",
}


def _differences() -> str:
    return table(("zkstore", "why"), DIFFERENCES.values())


def _configuration_differences() -> str:
    return table(("zkstore", "why"), CONFIGURATION)


def _metrics() -> str:
    sections = []
    for heading, metrics in SECTIONS.items():
        rows = ((f"`{_with_label(metric)}`", metric.kind, metric.meaning) for metric in metrics)
        sections.append(f"## {heading}\n\n{table(('name', 'type', 'what it is'), rows)}")
    return "\n\n".join(sections)


def _with_label(metric: Metric) -> str:
    return f"{metric.name}{{{metric.label}}}" if metric.label else metric.name


def _monitoring_files() -> str:
    return f"```sh\ncp {shlex.quote(str(metrics_room.FILES))}/* .\n```"


def _client_reference() -> str:
    from zkstore.cli.manual.reference import reference  # It loads the whole client, which no other page needs.

    return reference()


TABLES: Final[dict[str, Callable[[], str]]] = {
    "commands": _commands,
    "client reference": _client_reference,
    "settings": _settings,
    "foreign settings": _foreign_settings,
    "differences": _differences,
    "differences in configuration": _configuration_differences,
    "metrics": _metrics,
    "monitoring files": _monitoring_files,
    "alerts": lambda: table(("alarm", "what it means", "what to do"), metrics_room.alerts()),
}
