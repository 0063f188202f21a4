"""Reads the log level from Java's logging configuration: the root logger's, or a higher console threshold."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.server.config import properties
from zkstore.server.config.image_variables import VARIABLES, Kind
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.value_parsers import log_level

ROOT_LOGGER: Final = "zookeeper.root.logger"
"""ZooKeeper's scripts set this option from ZOO_LOG4J_PROP, and log4j.properties refers to it."""

# <root level="INFO">. The group is the level.
_XML_ROOT: Final = r"""<root\b[^>]*?\slevel\s*=\s*["']([^"']*)"""
# <property name="a" value="b"/>, or the same with <variable>. The groups are the name and the value.
_XML_VALUE: Final = r"""<(?:property|variable)\b[^>]*?\sname\s*=\s*["']([^"']*)["'][^>]*?\svalue\s*=\s*["']([^"']*)"""


def read_level(directory: Path | None, options: Mapping[str, str], notes: list[str]) -> list[RawSetting]:
    """Return the log level from a logging configuration in `directory` or else from `options`, if either has one.

    A malformed file should not prevent the start, so it only adds a warning to `notes`.
    """
    for row in reversed(VARIABLES):  # A later row wins, so logback.xml is tried before log4j.properties.
        if directory is None or row.kind not in (Kind.LOGBACK, Kind.LOG4J):
            continue
        path = directory / row.name
        try:
            text = decoding.read(path)
            root, values = _logback(text) if row.kind is Kind.LOGBACK else _log4j(text, path)
        except OSError:  # Usually the file does not exist.
            continue
        except ConfigError as error:
            notes.append(f"{error}. Its log level is ignored")
            continue

        values.update(options)
        if level := _level(root, values):
            threshold = _level(values.get("zookeeper.console.threshold", ""), values) or level
            level = max(level, threshold, key=("debug", "info", "warning", "error").index)
            return [RawSetting(row.setting, level, f"{path}: the root logger")]

    level = _level(options.get(ROOT_LOGGER, ""), options)
    return [RawSetting("zkstore.logLevel", level, ROOT_LOGGER)] if level else []


def _logback(text: str) -> tuple[str, dict[str, str]]:
    """Parse logback.xml. Return the root logger's unexpanded level and the properties that it may refer to."""
    text = re.sub(r"(?s)<!--.*?-->", "", text)
    root = re.search(_XML_ROOT, text)
    return "" if root is None else root[1], dict(re.findall(_XML_VALUE, text))


def _log4j(text: str, path: Path) -> tuple[str, dict[str, str]]:
    """Like `_logback`, for log4j.properties. Raises ConfigError."""
    values = {each.key: each.value for each in properties.parse(text, str(path))}
    return values.get("log4j.rootLogger", ""), values


def _level(text: str, values: Mapping[str, str]) -> str:
    """Return zkstore's name for a level, or "" for an unknown one, which should not prevent the start."""
    # Expand `${name}` and `${name:-default}`.
    named = re.sub(r"\$\{([^{}:]+)(?::-([^{}]*))?\}", lambda match: values.get(match[1]) or match[2] or "", text)
    try:
        return log_level(named)
    except ValueError:
        return ""
