"""Settings from what Java is told: `-D` options, the shell scripts that set them, and the loggers' files.

`image_variables.VARIABLES` names the variables and files. Options for Java itself, like `-Xmx1g`, are ignored. Of a
logger's file only the level counts: the root logger's, or the console's threshold if that is higher.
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
from zkstore.server.config.image_variables import VARIABLES, Read, names
from zkstore.server.config.setting_values import log_level
from zkstore.server.config.sources import Given

_ABOVE_FILE: Final = (
    "jute.maxbuffer",
    "readonlymode.enabled",
    "znode.container.",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
)
"""ZooKeeper takes these as options only, and without the prefix `zookeeper.`. They win over a zoo.cfg."""

_ROOT_LOGGER: Final = "zookeeper.root.logger"
"""The option that ZooKeeper's scripts make of ZOO_LOG4J_PROP, and that log4j.properties refers to."""

_ASSIGNMENT: Final = r"(?s)(\w+)\+?=(.*)|\$\{(\w+):?=(.*)\}"
_REFERENCE: Final = r"\\\$|\$(?:(\w+)|\{(\w+)(?::?-([^{}]*))?\})"
"""It also matches an escaped dollar."""

_COMMENT: Final = r"""(?s)("(?:\\.|[^"\\])*"|'[^']*'|\\.|(?<=[^\s;])#)|#[^\n]*"""
"""Group 1 matches what only looks like a comment, and is kept."""

_XML_ROOT: Final = r"""<root\b[^>]*?\slevel\s*=\s*["']([^"']*)"""
_XML_VALUE: Final = r"""<(?:property|variable)\b[^>]*?\sname\s*=\s*["']([^"']*)["'][^>]*?\svalue\s*=\s*["']([^"']*)"""


class JavaOptions(NamedTuple):
    """Settings that a file wins over, and those that win over a file."""

    below_file: list[Given]
    above_file: list[Given]


def read(environ: Mapping[str, str], directory: Path | None, *, is_kafka: bool) -> JavaOptions:
    """ZooKeeper's settings among the variables, and in the files in `directory`, which is that of the zoo.cfg."""
    variables = names(Read.JAVA_OPTIONS) + (names(Read.KAFKA_OPTIONS) if is_kafka else [])
    texts_by_label = [(name, environ[name]) for name in variables if name in environ]
    if directory is not None:
        texts_by_label.extend(_assigned(directory.absolute(), environ))
    options = [
        sources.variable(key, value, f"{label}: {key}")
        for label, text in texts_by_label
        for key, value in properties.from_options(re.sub(r"(?<!\S)@([^\s\"']+)", _options_in_file, text))
    ]
    below_file = [given for given in options if given.key.startswith("zookeeper.")]
    level = _log_level(directory, {given.key: given.value for given in below_file})
    return JavaOptions(level + below_file, [given for given in options if given.key.startswith(_ABOVE_FILE)])


def _options_in_file(match: re.Match[str]) -> str:
    """The options in a file that is named after an @, as Java reads it."""
    try:
        return decoding.decode(Path(match[1]).read_bytes())
    except (OSError, ValueError):
        return match[0]  # Java would not start


def _assigned(directory: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """The options that the scripts in `directory` assign, as far as that shows without running them."""
    variables = names(Read.JAVA_OPTIONS)
    known = {**environ, "ZOOCFGDIR": str(directory)}
    known.update((name, " ") for name in variables if environ.get(name))  # Set, but its options count already.
    for file in (directory / name for name in names(Read.SCRIPT)):
        try:
            pieces = _pieces(decoding.decode(file.read_bytes()))
        except (OSError, ValueError):  # It is missing, or too complex a script.
            continue
        for piece in pieces:
            if (match := re.fullmatch(_ASSIGNMENT, piece)) is None or (match[3] and known.get(match[3])):
                continue
            name, value = match[1] or match[3], _filled(match[2] or match[4] or "", known)
            known[name] = " " if name in variables else value
            if name in variables:
                yield str(file), value
            elif name == "ZOO_LOG4J_PROP":
                yield str(file), f'"-D{_ROOT_LOGGER}={value}"'


def _pieces(text: str) -> list[str]:
    """The words of a shell's script, each without its quotes; semicolons are words, too."""
    lexer = shlex.shlex(re.sub(_COMMENT, r"\1", text), posix=True, punctuation_chars=";")
    lexer.commenters = ""  # It would take a # within a word for one, such as a password's.
    lexer.whitespace_split = True
    return list(lexer)


def _filled(text: str, known: Mapping[str, str]) -> str:
    """`text` with its variables expanded. An unknown one without a default stays, so that a later error names it."""

    def value(match: re.Match[str]) -> str:
        name = match[1] or match[2]
        if name is None:
            return "$"
        return known.get(name) or (known.get(name, match[0]) if match[3] is None else _filled(match[3], known))

    return re.sub(_REFERENCE, value, text)


def _log_level(directory: Path | None, options: Mapping[str, str]) -> list[Given]:
    """The level from a logger's file in `directory`, or else from the `options`; empty if neither gives one."""
    for row in reversed(VARIABLES):
        if directory is None or row.read not in (Read.LOGBACK, Read.LOG4J):
            continue
        path = directory / row.name
        try:
            root, values = (_logback if row.read is Read.LOGBACK else _log4j)(decoding.decode(path.read_bytes()))
        except (OSError, ConfigError):  # Mostly there is none.
            continue
        values.update(options)
        if level := _level(root, values):
            threshold = _level(values.get("zookeeper.console.threshold", ""), values) or level
            level = max(level, threshold, key=("debug", "info", "warning", "error").index)
            return [Given(row.setting, level, f"{path}: the root logger")]
    level = _level(options.get(_ROOT_LOGGER, ""), options)
    return [Given("zkstore.logLevel", level, _ROOT_LOGGER)] if level else []


def _logback(text: str) -> tuple[str, dict[str, str]]:
    """The root logger's level as it is written, and the properties that it may refer to."""
    text = re.sub(r"(?s)<!--.*?-->", "", text)
    root = re.search(_XML_ROOT, text)
    return "" if root is None else root[1], dict(re.findall(_XML_VALUE, text))


def _log4j(text: str) -> tuple[str, dict[str, str]]:
    """The same for log4j.properties. Raises ConfigError."""
    values = {each.key: each.value for each in properties.parse(text, "")}
    return values.get("log4j.rootLogger", ""), values


def _level(text: str, values: Mapping[str, str]) -> str:
    """zkstore's name for a level; "" for an unknown one, which is no reason to refuse a start."""
    named = re.sub(r"\$\{([^{}:]+)(?::-([^{}]*))?\}", lambda match: values.get(match[1]) or match[2] or "", text)
    try:
        return log_level(named)
    except ValueError:
        return ""
