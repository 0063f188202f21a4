"""Reads files, flags and `ZKSTORE_*` variables into lists of `RawSetting`. `validation` checks them later."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy import tomllib

from zkstore import native
from zkstore.common import decoding, failpoints
from zkstore.errors import ConfigError
from zkstore.model.escaping import shorten
from zkstore.server.config import properties, settings
from zkstore.server.config.value_cleanup import clean_value, has_quotes_or_comment, strip_invisible
from zkstore.server.config.value_parsers import directory, existing_data_dir, file, store
from zkstore.settings.plain import super_digest


class RawSetting(NamedTuple):
    """One setting as the user wrote it.

    `label` is its location and name, for messages ("zoo.cfg:3: tickTime"). `written` is the value before quotes and
    comments were removed. `note` is a warning about how the value was interpreted.
    """

    key: str
    value: str
    label: str
    written: str = ""
    note: str = ""


PREFIX: Final = "ZKSTORE_"
"""The prefix of zkstore's own variables. The field name in upper case follows it."""

MEMBER_KEY: Final = re.compile(r"(server|group|weight)\.[0-9]+")
"""Matches the keys of membership lines; see `server_lines`."""

# An unescaped backslash before a character of a name, as in C:\data. A Unicode escape does not count.
_LONE_BACKSLASH: Final = r"(?<!\\)(?:\\\\)*\\(?!u[0-9a-fA-F]{4})[A-Za-z0-9_.]"

_FILE_BYTES_MAX: Final = 4 << 20
_NUMBER_BITS_MAX: Final = 256  # Python refuses to convert huge integers to text.
# A line that begins with a TOML key of a hundred dots or more: a.b.c and so on.
_DEEP_KEY: Final = re.compile(r"(?:[^.=#,]*+\.){100}")
_KINDS: Final = "give a string, a number, true or false, or a list of strings"
_HEADINGS: Final = ("zkstore", "zookeeper", "server", "settings")
"""Names of TOML tables under which users may put all their settings."""

_SHELL_WORDS: Final = ("export", "set", "declare")
# The "key=value" after one of `_SHELL_WORDS`.
_ASSIGNMENT: Final = r"(?s)([\w.-]+)\s*=\s*(.*)"

_NOT_SETTINGS: Final = (
    failpoints.VARIABLE,
    native.BUILD_VARIABLE,
    *(PREFIX + name for name in ("SERVER", "PROFILE", "AUTH", "CA", "CERT", "KEY", "FENCE", "LOCK_ZNODE")),
)
"""Variables with the prefix that are not settings: for failpoints, the build and commands, or from `zkstore lock`."""


def from_file(path: Path) -> list[RawSetting]:
    """Read a zoo.cfg, or a TOML file if the suffix is `.toml` in any case.

    Raises ConfigError if the file cannot be read or parsed.
    """
    text = _read(path)

    source = list(_from_toml(text, path) if path.suffix.lower() == ".toml" else from_properties(text, path))
    names = {given.key for given in source}
    found: list[RawSetting] = []
    for given in source:
        # A comment in another encoding does no harm, but a value would be misread.
        if not decoding.is_valid(given.key + given.value):
            label = given.label.encode("utf-8", "backslashreplace").decode()  # The bad bytes may be in the key.
            raise ConfigError(f"{label}: this is not UTF-8; save the file as UTF-8 text")

        given = _correct_case(given, names)
        before = next((each for each in found if each.key == given.key), None)
        if before is not None and before.value == given.value:
            continue
        if before is not None and not MEMBER_KEY.fullmatch(given.key):  # A repeated server is refused later.
            found.remove(before)
            given = given._replace(note=f"{given.label}: {before.label} sets it too; the last value applies")
        found.append(given)
    return found


def _correct_case(given: RawSetting, names: Collection[str]) -> RawSetting:
    """Correct the case of a key such as `secureclientport`.

    If the file also has the exact key, only that one counts, as in Java.
    """
    key = given.key.removeprefix("zookeeper.")
    setting = None if settings.find(key) else settings.find_ignoring_case(key)
    if setting is None or setting.key in names:
        return given
    return given._replace(key=setting.key, note=given.note or f"{given.label}: taken for {setting.key}")


def from_environ(environ: Mapping[str, str]) -> list[RawSetting]:
    """Read variables such as `ZKSTORE_CLIENT_PORT=2182`. An empty variable counts as unset."""
    return [
        variable(name.removeprefix(PREFIX).lower(), value, name)
        for name, value in environ.items()
        if name.startswith(PREFIX) and name not in _NOT_SETTINGS and value.strip()
    ]


def variable(key: str, value: str, label: str) -> RawSetting:
    """Create a setting from a variable. An env file may leave quotes and comments in the value."""
    return _cleaned(RawSetting(key, value.strip(), label), may_have_comment=True)


def from_flags(flags: Mapping[str, str]) -> list[RawSetting]:
    """Read the flags, which are keyed by field name."""
    return [
        _cleaned(RawSetting(name, value, f"--{name.replace('_', '-')}"), may_have_comment=False)
        for name, value in flags.items()
    ]


def _cleaned(given: RawSetting, *, may_have_comment: bool) -> RawSetting:
    setting = settings.find(given.key.removeprefix("zookeeper."))
    # Quotes and # may be part of a password, but not of a digest.
    # An unknown key may be a password's key in the wrong case, because `_correct_case` runs later.
    if setting is None:
        is_password = "password" in given.key.lower()
    else:
        is_password = setting.secret and setting.parse is not super_digest
    if is_password:
        if may_have_comment and has_quotes_or_comment(given.value):
            return given._replace(note=f"{given.label}: taken as it is written, with its quotes and all that follows")
        return given

    value, note = clean_value(given.value, may_have_comment=may_have_comment)
    if MEMBER_KEY.fullmatch(given.key) and given.value.rstrip().endswith(";"):
        note = ""  # Here the semicolon only means that there is no client address.
    return given._replace(value=value, written=given.value, note=f"{given.label}: {note}" if note else "")


def from_properties(text: str, path: Path) -> Iterator[RawSetting]:
    """Yield the settings in the text of a zoo.cfg, in order. Raises ConfigError."""
    if text.lstrip()[:1] in ("{", "<"):
        raise ConfigError(f"{path}: this is JSON or XML; give a zoo.cfg, with lines such as dataDir=/var/lib/zkstore")

    lines = decoding.lines(text)
    for written, value, line in properties.parse(text, str(path)):
        key = strip_invisible(written)
        if key in _SHELL_WORDS and (assigned := re.fullmatch(_ASSIGNMENT, value)) is not None:
            key, value = assigned.groups()

        next_line = lines[line] if line < len(lines) else ""  # `line` counts from 1.
        if properties.is_continued(lines[line - 1]) and (swallowed := _key_in_line(next_line)):
            raise ConfigError(
                f"{path}:{line}: {key}: the backslash at the end of this line makes the next one, {swallowed}, a part"
                " of its value; remove the backslash"
            )

        given = _cleaned(RawSetting(key, value, f"{path}:{line}: {key}"), may_have_comment=True)
        setting = settings.find(key)
        is_path = setting is not None and setting.parse in (directory, file, store)
        # A path with a lone backslash is refused, unless a data directory already exists under the name as it is read.
        if is_path and re.search(_LONE_BACKSLASH, lines[line - 1]) and existing_data_dir(value) is None:
            raise ConfigError(
                f"{given.label}: a backslash is an escape here, so the value is {value}; give a path of this machine"
                " with / between directories, or two backslashes for one in a name"
            )
        yield given


def _key_in_line(line: str) -> str:
    """Return the known key that `line` would set if it were not a continuation, or ""."""
    key = re.split(r"[=:]", line, maxsplit=1)[0].strip() if re.search(r"[=:]", line) else ""
    return key if settings.find(key) is not None or MEMBER_KEY.fullmatch(key) else ""


def may_exist(path: Path) -> bool:
    """Whether a file exists, or this user is not allowed to find that out."""
    try:
        path.lstat()
    except (OSError, ValueError) as error:
        return isinstance(error, PermissionError)
    return True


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
    is_zeroed = not content.strip(b"\0 \t\r\n")  # A full disk or a power loss can leave such a file.
    text = "" if is_zeroed else decoding.decode(content, path)
    if not text.strip():
        raise ConfigError(f"{path}: there is nothing in this file; restore it, or give none to start with the defaults")
    return text


def _from_toml(text: str, path: Path) -> Iterator[RawSetting]:
    lines = decoding.lines(text)
    for number, line in enumerate(lines, 1):
        if _DEEP_KEY.match(line):  # `tomllib` takes quadratic time and memory for it.
            raise ConfigError(f"{path}:{number}: this key is nested too deeply; no setting has such a name")

    try:
        table = tomllib.loads(text.replace("\r\n", "\n").replace("\r", "\n"))
    except ValueError as error:  # Also raised for a number with thousands of digits.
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
                yield RawSetting(key, str(value).lower(), label)
            case int() if value.bit_length() > _NUMBER_BITS_MAX:
                raise ConfigError(f"{label}: the number is too large; give a smaller one")
            case int() | float() | str():
                yield _cleaned(RawSetting(key, str(value), label), may_have_comment=False)
            case list() if all(isinstance(item, str) for item in value):
                yield RawSetting(key, ",".join(value), label)
            case _:
                raise ConfigError(f"{label}: {_KINDS}")


def _hint(complaint: str, lines: list[str]) -> str:
    """Return a hint about the line that `tomllib` rejected, or ""."""
    place = re.search(r"at line (\d+)", complaint)
    line = lines[int(place[1]) - 1] if place else ""
    if line.startswith("```"):
        return "; this line seems to be copied from a web page, so remove it"
    if re.search(r"[^\S \t]", line):  # whitespace other than a space or a tab
        return "; this line has an unusual space character, perhaps from a web page; retype it"
    return "; in TOML, text needs quotes and numbers have none" if "Invalid value" in complaint else ""


def _line_of(key: str, lines: list[str]) -> str:
    """Return the key's line number as `:3`, or "". It searches the text, because `tomllib` gives no positions."""
    for name in (key, key.rpartition(".")[2]):
        for number, line in enumerate(lines, 1):
            if re.match(rf"\s*[\"']?{re.escape(name)}[\"']?\s*=", line):
                return f":{number}"
    return ""


def _flatten(table: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield dotted keys with their values. TOML parses `autopurge.snapRetainCount = 3` as a nested table."""
    rest = list(table.items())[::-1]  # A stack, reversed so that `pop` keeps the file's order.
    while rest:
        key, value = rest.pop()
        if isinstance(value, dict):
            rest += [(f"{key}.{name}", each) for name, each in reversed(value.items())]
        else:
            yield key, value
