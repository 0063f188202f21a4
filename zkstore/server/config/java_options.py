"""Reads settings from the JVM's `-D` options, the shell scripts that set them, and logging configuration files.

`image_variables.VARIABLES` lists the variables and files. Options for the JVM itself, like `-Xmx1g`, are ignored. From
a logging configuration only the level is used: the root logger's, or the console threshold if that is higher.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.server.config import properties, sources
from zkstore.server.config.image_variables import VARIABLES, Kind, names
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.value_parsers import log_level

_ABOVE_FILE: Final = (
    "jute.maxbuffer",
    "readonlymode.enabled",
    "znode.container.",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
)
"""ZooKeeper reads these only as JVM options, without the prefix `zookeeper.`. They override a zoo.cfg."""

_ROOT_LOGGER: Final = "zookeeper.root.logger"
"""ZooKeeper's scripts set this option from ZOO_LOG4J_PROP, and log4j.properties refers to it."""

_ASSIGNMENT: Final = r"(?s)(\w+)\+?=(.*)|\$\{(\w+):?=(.*)\}"
_REFERENCE: Final = r"\\\$|\$(?:(\w+)|\{(\w+)(?::?-([^{}]*))?\})"
"""Matches a reference to a shell variable, or an escaped dollar sign."""

_COMMENT: Final = r"""(?s)("(?:\\.|[^"\\])*"|'[^']*'|\\.|(?<=[^\s;])#)|#[^\n]*"""
"""Group 1 matches what only looks like a comment, and is kept."""

_XML_ROOT: Final = r"""<root\b[^>]*?\slevel\s*=\s*["']([^"']*)"""
_XML_VALUE: Final = r"""<(?:property|variable)\b[^>]*?\sname\s*=\s*["']([^"']*)["'][^>]*?\svalue\s*=\s*["']([^"']*)"""


class JavaOptions(NamedTuple):
    """The settings that a configuration file overrides, and those that override the file."""

    below_file: list[RawSetting]
    above_file: list[RawSetting]


def read(environ: Mapping[str, str], directory: Path | None, *, is_kafka: bool) -> JavaOptions:
    """Read the settings from the variables and from the files in `directory`, the directory of the zoo.cfg."""
    variables = names(Kind.JAVA_OPTIONS) + (names(Kind.KAFKA_OPTIONS) if is_kafka else [])
    texts_by_label = [(name, environ[name]) for name in variables if name in environ]
    if directory is not None:
        texts_by_label.extend(_options_in_scripts(directory.absolute(), environ))
    options = [
        sources.variable(key, value, f"{label}: {key}")
        for label, text in texts_by_label
        for key, value in properties.from_options(re.sub(r"(?<!\S)@([^\s\"']+)", _options_in_file, text))
    ]
    below_file = [given for given in options if given.key.startswith("zookeeper.")]
    level = _log_level(directory, {given.key: given.value for given in below_file})
    return JavaOptions(level + below_file, [given for given in options if given.key.startswith(_ABOVE_FILE)])


def _options_in_file(match: re.Match[str]) -> str:
    """Expand an `@file` argument, as the JVM does."""
    try:
        return decoding.decode(Path(match[1]).read_bytes())
    except (OSError, ValueError):
        return match[0]  # The JVM would refuse to start.


def _options_in_scripts(directory: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the options that the scripts in `directory` assign. The scripts are parsed, never run."""
    variables = names(Kind.JAVA_OPTIONS)
    known = {**environ, "ZOOCFGDIR": str(directory)}
    # Mark these as set, but do not read their options twice.
    known.update((name, " ") for name in variables if environ.get(name))
    for file in (directory / name for name in names(Kind.SCRIPT)):
        try:
            pieces = _shell_words(decoding.decode(file.read_bytes()))
        except (OSError, ValueError):  # The script is missing, or too complex to parse.
            continue
        for piece in pieces:
            if (match := re.fullmatch(_ASSIGNMENT, piece)) is None or (match[3] and known.get(match[3])):
                continue
            name, value = match[1] or match[3], _expand(match[2] or match[4] or "", known)
            known[name] = " " if name in variables else value
            if name in variables:
                yield str(file), value
            elif name == "ZOO_LOG4J_PROP":
                yield str(file), f'"-D{_ROOT_LOGGER}={value}"'


def _shell_words(text: str) -> list[str]:
    """Split a shell script into unquoted words. A semicolon is a word of its own."""
    lexer = shlex.shlex(re.sub(_COMMENT, r"\1", text), posix=True, punctuation_chars=";")
    lexer.commenters = ""  # shlex would treat a # inside a word, such as a password, as a comment.
    lexer.whitespace_split = True
    return list(lexer)


def _expand(text: str, known: Mapping[str, str]) -> str:
    """Expand the variables in `text`. An unknown one without a default is kept, so that a later error shows it."""

    def value(match: re.Match[str]) -> str:
        name = match[1] or match[2]
        if name is None:
            return "$"
        return known.get(name) or (known.get(name, match[0]) if match[3] is None else _expand(match[3], known))

    return re.sub(_REFERENCE, value, text)


def _log_level(directory: Path | None, options: Mapping[str, str]) -> list[RawSetting]:
    """Return the log level from a logging configuration in `directory` or else from `options`, if either has one."""
    for row in reversed(VARIABLES):
        if directory is None or row.kind not in (Kind.LOGBACK, Kind.LOG4J):
            continue
        path = directory / row.name
        try:
            root, values = (_logback if row.kind is Kind.LOGBACK else _log4j)(decoding.decode(path.read_bytes()))
        except (OSError, ConfigError):  # Usually the file does not exist.
            continue
        values.update(options)
        if level := _level(root, values):
            threshold = _level(values.get("zookeeper.console.threshold", ""), values) or level
            level = max(level, threshold, key=("debug", "info", "warning", "error").index)
            return [RawSetting(row.setting, level, f"{path}: the root logger")]
    level = _level(options.get(_ROOT_LOGGER, ""), options)
    return [RawSetting("zkstore.logLevel", level, _ROOT_LOGGER)] if level else []


def _logback(text: str) -> tuple[str, dict[str, str]]:
    """Parse logback.xml. Return the root logger's unexpanded level and the properties that it may refer to."""
    text = re.sub(r"(?s)<!--.*?-->", "", text)
    root = re.search(_XML_ROOT, text)
    return "" if root is None else root[1], dict(re.findall(_XML_VALUE, text))


def _log4j(text: str) -> tuple[str, dict[str, str]]:
    """Like `_logback`, for log4j.properties. Raises ConfigError."""
    values = {each.key: each.value for each in properties.parse(text, "")}
    return values.get("log4j.rootLogger", ""), values


def _level(text: str, values: Mapping[str, str]) -> str:
    """Return zkstore's name for a level, or "" for an unknown one, which should not prevent the start."""
    named = re.sub(r"\$\{([^{}:]+)(?::-([^{}]*))?\}", lambda match: values.get(match[1]) or match[2] or "", text)
    try:
        return log_level(named)
    except ValueError:
        return ""
