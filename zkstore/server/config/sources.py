"""Files, flags and `ZKSTORE_*` variables, each read into a list of `Given`s in its own order. Nothing is judged yet."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common import decoding, failpoints
from zkstore.errors import ConfigError
from zkstore.model.escaping import shorten
from zkstore.server.config import properties, settings
from zkstore.server.config.setting_values import directory, file, in_use, store, super_digest
from zkstore.server.config.tidying import bare, has_more, tidied


class Given(NamedTuple):
    """One setting as somebody wrote it.

    Attributes:
        label: names it and where it stands, for messages ("zoo.cfg:3: tickTime").
        written: its value before quotes and the like were taken off, where there were any.
        note: how the value was taken, if its author should know.
    """

    key: str
    value: str
    label: str
    written: str = ""
    note: str = ""


PREFIX: Final = "ZKSTORE_"
"""Of zkstore's own variables; the field's name in capitals follows."""

MEMBER_KEY: Final = re.compile(r"(server|group|weight)\.[0-9]+")
"""Of the lines that say who belongs to an ensemble; see `server_lines`."""

_LONE_BACKSLASH: Final = r"(?<!\\)(?:\\\\)*\\(?!u[0-9a-fA-F]{4})[A-Za-z0-9_.]"

_FILE_BYTES_MAX: Final = 4 << 20
_NUMBER_BITS_MAX: Final = 256  # Python refuses to print the longest numbers.
_DEEP_KEY: Final = re.compile(r"(?:[^.=#,]*+\.){100}")
_KINDS: Final = "give a string, a number, true or false, or a list of strings"
_HEADINGS: Final = ("zkstore", "zookeeper", "server", "settings")
"""Tables of a TOML file that people put all settings in."""

_SHELL_WORDS: Final = ("export", "set", "declare")
_ASSIGNMENT: Final = r"(?s)([\w.-]+)\s*=\s*(.*)"

_NOT_SETTINGS: Final = (failpoints.VARIABLE, "ZKSTORE_AUTH", "ZKSTORE_FENCE", "ZKSTORE_LOCK_ZNODE")
"""Variables with the prefix that are not settings: the log-in of commands, and what `zkstore lock` sets."""


def from_file(path: Path) -> list[Given]:
    """The settings of a zoo.cfg, or of a TOML file if the name ends in `.toml`, in whatever case.

    Raises:
        ConfigError: the file cannot be read or does not parse.
    """
    text = _read(path)
    if not text.strip("\0 \t\r\n"):  # as a full disk or a loss of power leaves it
        raise ConfigError(f"{path}: there is nothing in this file; restore it, or give none to start with the defaults")
    source = list(_from_toml(text, path) if path.suffix.lower() == ".toml" else from_properties(text, path))
    names = {given.key for given in source}
    found: list[Given] = []
    for given in source:
        # A comment in another encoding does no harm, but a value would be misread.
        if not decoding.is_valid(given.key + given.value):
            place, _, key = given.label.rpartition(" ")
            shown = key.encode("utf-8", "backslashreplace").decode()
            raise ConfigError(f"{place} {shown}: this is not UTF-8; save the file as UTF-8 text")
        given = _in_its_own_capitals(given, names)
        before = next((each for each in found if each.key == given.key), None)
        if before is not None and before.value == given.value:
            continue
        if before is not None and not MEMBER_KEY.fullmatch(given.key):  # A repeated server is refused later.
            found.remove(before)
            given = given._replace(note=f"{given.label}: {before.label} sets it too; the last value applies")
        found.append(given)
    return found


def _in_its_own_capitals(given: Given, names: Collection[str]) -> Given:
    """`secureclientport` can only mean secureClientPort, unless the file has that, too: no other counts in Java."""
    key = given.key.removeprefix("zookeeper.")
    setting = None if settings.find(key) else settings.in_any_case(key)
    if setting is None or setting.key in names:
        return given
    return given._replace(key=setting.key, note=given.note or f"{given.label}: taken for {setting.key}")


def from_environ(environ: Mapping[str, str]) -> list[Given]:
    """`ZKSTORE_CLIENT_PORT=2182` and its like: the field's name in capitals. An empty one is not set."""
    return [
        variable(name.removeprefix(PREFIX).lower(), value, name)
        for name, value in environ.items()
        if name.startswith(PREFIX) and name not in _NOT_SETTINGS and value.strip()
    ]


def variable(key: str, value: str, label: str) -> Given:
    """A setting from a variable, which files of variables may give with quotes and comments."""
    return _tidied(Given(key, value.strip(), label), may_have_comment=True)


def from_flags(flags: Mapping[str, str]) -> list[Given]:
    """`--client-port` and its like, given by the field's name."""
    return [
        _tidied(Given(name, value, f"--{name.replace('_', '-')}"), may_have_comment=False)
        for name, value in flags.items()
    ]


def _tidied(given: Given, *, may_have_comment: bool) -> Given:
    setting = settings.find(given.key.removeprefix("zookeeper."))
    # Quotes and # may be part of a password, but not of a digest. A key in the wrong case is not known yet.
    is_password = setting.secret and setting.parse is not super_digest if setting else "password" in given.key.lower()
    if is_password:
        if may_have_comment and has_more(given.value):
            return given._replace(note=f"{given.label}: taken as it is written, with its quotes and all that follows")
        return given
    value, note = tidied(given.value, may_have_comment=may_have_comment)
    if MEMBER_KEY.fullmatch(given.key) and given.value.rstrip().endswith(";"):
        note = ""  # no address for clients follows
    return given._replace(value=value, written=given.value, note=note and f"{given.label}: {note}")


def from_properties(text: str, path: Path) -> Iterator[Given]:
    """The settings in the text of a zoo.cfg, in their order. Raises ConfigError."""
    if text.lstrip()[:1] in ("{", "<"):
        raise ConfigError(f"{path}: this is JSON or XML; give a zoo.cfg, with lines such as dataDir=/var/lib/zkstore")
    lines = decoding.lines(text)
    for written, value, line in properties.parse(text, str(path)):
        key = bare(written)
        if key in _SHELL_WORDS and (assigned := re.fullmatch(_ASSIGNMENT, value)) is not None:
            key, value = assigned.groups()
        if properties.is_continued(lines[line - 1]) and (swallowed := _names_setting("".join(lines[line : line + 1]))):
            raise ConfigError(
                f"{path}:{line}: {key}: the backslash at the end of this line makes the next one, {swallowed}, a part"
                " of its value; remove it"
            )
        given = _tidied(Given(key, value, f"{path}:{line}: {key}"), may_have_comment=True)
        setting = settings.find(key)
        is_path = setting is not None and setting.parse in (directory, file, store)
        if is_path and re.search(_LONE_BACKSLASH, lines[line - 1]) and in_use(value) is None:
            raise ConfigError(
                f"{given.label}: a backslash is an escape here, so the value is {value}; give a path of this machine"
                " with / between directories, or two backslashes for one in a name"
            )
        yield given


def _names_setting(line: str) -> str:
    """The setting that a line would be about, if it stood alone."""
    key = re.split(r"[=:]", line, maxsplit=1)[0].strip() if re.search(r"[=:]", line) else ""
    return key if settings.find(key) is not None or MEMBER_KEY.fullmatch(key) else ""


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(_FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        raise ConfigError(f"{path}: no such file; give the path of a zoo.cfg or a .toml file, or none at all") from None
    except IsADirectoryError:
        raise ConfigError(f"{path}: a directory, not a file; give the file in it, or --data-dir for the data") from None
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read ({error.strerror}); make it readable for this user") from None
    if len(content) > _FILE_BYTES_MAX:
        raise ConfigError(f"{path}: longer than {_FILE_BYTES_MAX >> 20} MiB; name a zoo.cfg or a .toml file")
    return decoding.decode(content)


def _from_toml(text: str, path: Path) -> Iterator[Given]:
    import tomllib  # Few write TOML.

    lines = decoding.lines(text)
    for number, line in enumerate(lines, 1):
        if _DEEP_KEY.match(line):  # `tomllib` takes quadratic time and memory for it.
            raise ConfigError(f"{path}:{number}: this key is nested too deeply; no setting has such a name")
    try:
        table = tomllib.loads(text.replace("\r\n", "\n").replace("\r", "\n"))
    except ValueError as error:  # also of a number with thousands of digits
        raise ConfigError(f"{path}: not TOML: {shorten(str(error))}{_hint(str(error), lines)}") from None
    except RecursionError:
        raise ConfigError(f"{path}: a value is nested too deeply; {_KINDS}") from None
    for full_key, value in _flatten(table):
        table_name, _, rest = full_key.partition(".")
        is_heading = table_name in _HEADINGS and rest in settings.BY_NAME and full_key not in settings.BY_NAME
        key = rest if is_heading else full_key
        label = f"{path}{_line_of(key, lines)}: {shorten(key)}"
        match value:
            case bool():
                yield Given(key, str(value).lower(), label)
            case int() if value.bit_length() > _NUMBER_BITS_MAX:
                raise ConfigError(f"{label}: the number is too large; give a smaller one")
            case int() | float() | str():
                yield _tidied(Given(key, str(value), label), may_have_comment=False)
            case list() if all(isinstance(item, str) for item in value):
                yield Given(key, ",".join(value), label)
            case _:
                raise ConfigError(f"{label}: {_KINDS}")


def _hint(complaint: str, lines: list[str]) -> str:
    """Advice on the line that `tomllib` complains of, or nothing."""
    place = re.search(r"at line (\d+)", complaint)
    line = lines[int(place[1]) - 1] if place else ""
    if line.startswith("```"):
        return "; this line seems to be copied from a web page, so remove it"
    if re.search(r"[^\S \t]", line):
        return "; this line has an unusual space character, perhaps from a web page; retype it"
    return "; in TOML, text needs quotes and numbers have none" if "Invalid value" in complaint else ""


def _line_of(key: str, lines: list[str]) -> str:
    """`:3` where a line begins with the key or, in a table, with its last part; the reader of TOML does not tell."""
    for name in (key, key.rpartition(".")[2]):
        for number, line in enumerate(lines, 1):
            if re.match(rf"\s*[\"']?{re.escape(name)}[\"']?\s*=", line):
                return f":{number}"
    return ""


def _flatten(table: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """`autopurge.snapRetainCount = 3` is a table in a table to TOML; here it is the key it looks like."""
    rest = list(table.items())[::-1]
    while rest:
        key, value = rest.pop()
        if isinstance(value, dict):
            rest += [(f"{key}.{name}", each) for name, each in reversed(value.items())]
        else:
            yield key, value
