"""Reads a command line that was meant for another tool, and answers it with whole commands of zkstore.

The commands keep the user's paths, servers and login, so that a copy of one never acts on another server.
"""

import os
import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Final

from zkstore.cli.common import tasks
from zkstore.cli.common.hints import mistyped
from zkstore.model import paths


def _by_phrase(table: Mapping[str, str]) -> dict[str, str]:
    return {phrase: hint for phrases, hint in table.items() for phrase in phrases.split(", ")}


def _by_synonym(table: Mapping[str, str]) -> dict[str, str]:
    return {synonym: word for word, synonyms in table.items() for synonym in synonyms.split()}


HINTS: Final = _by_phrase(tasks.ACTIONS) | _by_phrase(tasks.THINGS)
_THINGS: Final = {phrase.split()[0] for phrase in _by_phrase(tasks.THINGS)}
_VERBS: Final = _by_synonym(tasks.VERBS)
_OPTIONS: Final = _by_synonym(tasks.OPTIONS)

_PREFIXES: Final = ("kv", "key", "znode", "data", "value", "zk", "admin")
"""Words that other tools put before a command, as in `kv put`."""
_PREFIXES_OF_PATHS: Final = ("node", "config", "conf", "setting")
"""These words are such prefixes only before a znode's path, as in `config get /shop`. Otherwise they mean servers."""

_SERVER_OPTIONS: Final = ("server", "servers", "endpoints", "endpoint", "http-addr", "host", "zookeeper")
_ADDRESS_OPTIONS: Final = ("s", "url", "addr", "address", "connect", "hosts", "bootstrap-server")
"""These name servers only if their value looks like HOST:PORT. `-s` is also a flag of zkCli.sh."""
_LOGIN_OPTIONS: Final = ("profile", "auth-file", "ca", "cert", "key", "client-configuration")
_SECRET_OPTIONS: Final = ("auth", "user", "password", "token")
_OUTPUT_OPTIONS: Final = ("o", "w", "output", "format", "write-out")
_VALUE_OPTIONS: Final = (
    *("f", "ttl", "lease", "rev", "n", "name", "namespace", "context"),
    *("p", "port", "h", "timeout", "data-dir"),
)
"""The other options whose next word is their value, and no argument."""
_FLAGS: Final = ("R", "keys", "json")
"""The options that are known to take no value."""

_WITHOUT_SERVER: Final = (
    *("serve", "init", "digest", "link", "verify", "reset", "import", "manual", "failpoints"),
    *("crash-test", "sweep", "observe", "takeover"),
)
_WITH_SOURCE: Final = ("inspect", "export", "restore", "diff")
"""The commands that take a server as an argument. They get only the login."""
_WITH_CHROOT: Final = (
    *("shell", "get", "put", "rm", "ls", "tree", "watch", "locks", "lock"),
    *("push", "follow", "hosts", "access", "forget"),
)
"""The commands that take a chroot after the servers. The others take the server's own paths."""

_NEED_NO_ARGUMENT: Final = (
    *("serve", "status", "top", "limits", "link", "shell", "locks", "tree", "manual", "failpoints"),
    *("whoami", "services", "getEphemerals"),
)
_HARD_TO_UNDO: Final = ("reset", "forget", "end", "refuse", "takeover", "deleteall", "rm")
"""A mistyped name may have meant something else, so it leads only to the help of these commands."""

_FIELD: Final = r"\{(?P<name>[\w-]+)(?::(?P<default>[^}]*))?\}"
_COMMAND: Final = r"(?m:^  |\| )zkstore (?P<command>[a-z][\w-]*+)(?! --help)"
_WRITE: Final = r"zkstore (put|rm|shell create) \{1:"
_ADDRESS: Final = r"\S+:\d+(/\S*)?"
_OPTION: Final = re.compile(r"--?(?P<name>[A-Za-z?][\w-]*)(?:=(?P<value>.*))?", re.DOTALL)


@dataclass
class _Guess:
    """A command line, as far as it can be read without knowing its tool.

    Attributes:
        words: the command and its arguments.
        options: the value of each option, or "", by its name in the tables.
        command: what follows `--`.
        server, port, login: the options that say where to connect, and as whom, in zkstore's form.
        is_ambiguous: an argument may be the value of an unknown option, such as a version or a password.
        typed, rest: the line as it was typed, and the same without those options.
    """

    words: list[str] = field(default_factory=list)
    options: dict[str, str] = field(default_factory=dict)
    command: list[str] = field(default_factory=list)
    server: str = ""
    port: str = ""
    login: list[str] = field(default_factory=list)
    is_ambiguous: bool = False
    typed: list[str] = field(default_factory=list)
    rest: list[str] = field(default_factory=list)


def for_command(typed: Sequence[str], commands: Mapping[str, str], shell_commands: Collection[str]) -> str:
    """Return the hint for a line that begins with no command. `commands` has the summary of each."""
    guess = _read(typed)
    if typed[0].startswith("-") and (hint := HINTS.get(f"-{typed[0].lstrip('-')}")):
        return hint
    if not guess.words:
        return _filled(HINTS["shell" if guess.server else "-help"], guess, [])
    name = guess.words[0]
    if name in commands and typed[0].startswith("-"):
        return f"The command comes first, then its options:\n{_respelled(guess, [name])}"
    if hint := _look_up(guess, _two_words):
        return hint
    has_version = "v" in guess.options  # zkCli.sh's `set -v` and `delete -v`
    is_only_in_shell = name in shell_commands and name not in commands
    if is_only_in_shell and (has_version or name not in HINTS):
        return f"It is a command of the shell:\n{_respelled(guess, ['shell', name])}"
    if hint := _look_up(guess, _any_phrase):
        return hint
    if near := mistyped(name, [*commands, *shell_commands]) or (name if name in commands else ""):
        meant = [near] if near in commands else ["shell", near]
        if near in _HARD_TO_UNDO:
            return f"Did you mean {near}?\n  zkstore {' '.join(meant)} --help"
        return f"Did you mean {near}?\n{_respelled(guess, meant)}"
    if near := mistyped(name, [phrase for phrase in HINTS if phrase.isalpha()]):
        guess.words[0] = near
        return f"Did you mean {near}? {_look_up(guess, _any_phrase)}"
    return _look_up(guess, _parts_of_phrase) or _where_to_look(name, commands)


def for_task(typed: Sequence[str]) -> str:
    """Return the hint for the task that a line names, or ""."""
    return _look_up(_read(typed), _any_phrase)


def for_wrong_usage(typed: Sequence[str]) -> str:
    """Return the hint for a line that begins with a command but means another task, such as `lock list`; or ""."""
    guess = _read(typed)
    return _look_up(guess, _two_words) or _look_up(guess, _znode_for_file)


def login_in(typed: Sequence[str]) -> list[str]:
    """Return the options of a line that say as whom to connect, without a password."""
    return _read(typed).login


def without_password(words: Sequence[str]) -> list[str]:
    """Return a command's arguments for a message, which may go to a log."""
    shown = ["--auth=..." if word.startswith("--auth=") else word for word in words]
    return ["..." if before == "--auth" else word for before, word in pairwise(["", *shown])]


# --- reading a line -----------------------------------------------------------------------------------


def _read(typed: Sequence[str]) -> _Guess:
    guess = _Guess(typed=list(typed))
    left = list(typed)
    while left:
        word = left.pop(0)
        if word == "--":
            guess.command = left
            guess.rest += [word, *left]
            break
        if option := _OPTION.fullmatch(word):
            _read_option(guess, option, left)
            continue
        guess.rest.append(word)
        if word.startswith("@"):
            guess.options["f"] = word[1:]
        else:
            guess.words.append(word)
    if guess.port:
        guess.server = f"{guess.server or '127.0.0.1'}:{guess.port}"
    if _has_prefix(guess.words):
        prefix = guess.words.pop(0)
        guess.typed.remove(prefix)
        guess.rest.remove(prefix)
    return guess


def _has_prefix(words: list[str]) -> bool:
    if len(words) > 2 and words[0] in _PREFIXES_OF_PATHS:
        return words[1] in HINTS and words[2].startswith("/")
    return len(words) > 1 and words[0] in _PREFIXES


def _read_option(guess: _Guess, option: re.Match[str], left: list[str]) -> None:
    """Add an option to `guess`. Its value is taken from `left`, unless it has one after an equals sign."""
    name = _OPTIONS.get(option["name"], option["name"])
    if name in _ADDRESS_OPTIONS and re.fullmatch(_ADDRESS, option["value"] or "".join(left[:1])):
        name = "server"
    takes_value = name in (*_SERVER_OPTIONS, *_LOGIN_OPTIONS, *_SECRET_OPTIONS, *_VALUE_OPTIONS)
    taken = []
    if option["value"] is None and left and (takes_value or (name in _OUTPUT_OPTIONS and left[0] == "json")):
        taken.append(left.pop(0))
    value = option["value"] or "".join(taken)

    if name in _SERVER_OPTIONS or (name == "h" and value):
        guess.server = re.sub(r"\w+://", "", value)
    elif name in ("p", "port") and value.isdecimal():
        guess.port = value
    elif name in _LOGIN_OPTIONS:
        guess.login += [f"--{name}", value]
    elif name == "tls":
        guess.login.append("--tls")
    elif name in _SECRET_OPTIONS:  # The message may go to a log.
        guess.login += ["--auth", "..."]
    elif name in _OUTPUT_OPTIONS and value == "json":
        guess.options["output"] = value
        guess.rest.append("--json")
    else:
        guess.options[name] = value
        guess.rest += [option[0], *taken]
        may_lack_value = not value and name not in _FLAGS
        if may_lack_value and left and not left[0].startswith(("/", "-")):  # The next word may be its value.
            guess.is_ambiguous = True


# --- finding its hint ---------------------------------------------------------------------------------

type _Reading = tuple[str, list[str]]
"""A phrase to look up, and the words that are then the arguments."""


def _look_up(guess: _Guess, readings: Callable[[_Guess], Iterator[_Reading]]) -> str:
    if not guess.words:
        return ""
    for phrase, arguments in readings(guess):
        if phrase in HINTS:
            return _filled(HINTS[phrase], guess, arguments) + _left_out(guess, phrase)
    return ""


def _two_words(guess: _Guess) -> Iterator[_Reading]:
    """Yield the readings in which a second word or an option counts, the most exact one first."""
    first, *arguments = guess.words
    first = first.lower()
    if arguments:
        second, *later = arguments
        second = second.lower()
        yield from _thing_with_verb(first, second, later)
        if first in _VERBS and (thing := _thing(second)):
            yield from _thing_with_verb(thing, first, later)
            yield thing, later
    for name in guess.options:
        yield f"{first} -{name}", arguments
    if guess.command:
        yield f"{first} --", arguments
    for index, word in enumerate(arguments[2:], 2):  # as in `set KEY VALUE NX`
        yield f"{first} -{_OPTIONS.get(word.lower(), word.lower())}", arguments[:index] + arguments[index + 1 :]


def _znode_for_file(guess: _Guess) -> Iterator[_Reading]:
    """Yield the reading of `restore /app`, if not even the first folder of that path is on the disk."""
    first, *arguments = guess.words
    if arguments and (top := re.match(r"/[^/]+", arguments[0])) and not os.path.lexists(top[0]):
        yield f"{first} /PATH", arguments


def _any_phrase(guess: _Guess) -> Iterator[_Reading]:
    yield from _two_words(guess)
    first, *arguments = guess.words
    second, *later = arguments or [""]
    if thing := _thing(first.lower()):
        if second not in _VERBS:  # as in `cluster upgrade`
            yield _thing(second) or second, later
        yield thing, later if second in _VERBS else arguments
    yield first.lower(), arguments


def _parts_of_phrase(guess: _Guess) -> Iterator[_Reading]:
    """Yield the readings that leave out an unknown part, as in `list-locks` or `sys health`."""
    first, *arguments = guess.words
    if parts := _parts(first):
        yield from _two_words(_Guess([*parts, *arguments]))
        nouns = [part for part in reversed(parts) if part not in _VERBS]
        for part in (*nouns, *parts):
            yield _thing(part) or part, arguments
    if arguments:
        yield _thing(arguments[0]) or arguments[0], arguments[1:]


def _thing_with_verb(word: str, verb: str, arguments: list[str]) -> Iterator[_Reading]:
    thing = _thing(word) or word
    yield f"{thing} {verb}", arguments
    if verb in _VERBS:
        yield f"{thing} {_VERBS[verb]}", arguments


def _thing(word: str) -> str:
    """Return the thing that `word` names, perhaps as a plural, or ""."""
    return next((each for each in (word, word.removesuffix("s")) if each in _THINGS), "")


def _parts(word: str) -> list[str]:
    """Split a word such as `add-user`, `addUser` or `useradd`. Return [] if it has only one part."""
    parts = re.findall(r"[A-Z]?[a-z]+", word)
    if len(parts) > 1:
        return [part.lower() for part in parts]
    for verb in _VERBS:
        if thing := _thing(word.removeprefix(verb)) or _thing(word.removesuffix(verb)):
            return [thing, verb]
    return []


def _where_to_look(name: str, commands: Mapping[str, str]) -> str:
    related = [command for command, summary in commands.items() if len(name) > 3 and name in summary.split()]
    lines = [f"To learn how to {commands[command]}:\n  zkstore {command} --help" for command in related[:1]]
    if words := re.findall(r"\w+", name):
        lines.append(f"To search the manual:\n  zkstore manual {' '.join(words)}")
    return "\n".join(["zkstore has no task of that name.", *lines, HINTS["-help"]])


# --- writing its lines --------------------------------------------------------------------------------


def _filled(hint: str, guess: _Guess, arguments: list[str]) -> str:
    """Put the user's words into the fields of a hint, and the servers and the login into its commands."""
    if not arguments and "{f:" not in hint and guess.options.get("f"):  # In `rm -f /a` and `tail -f /a`, -f is a flag.
        arguments = [guess.options["f"]]
    if len(arguments) == 1 and "{2:" in hint:
        arguments = arguments[0].split("=", 1)
    if guess.is_ambiguous or _would_write_only_a_part(hint, arguments):
        arguments = []
    servers, _, chroot = guess.server.rstrip("/").partition("/")
    without_chroot = replace(guess, server=servers)
    values = {
        **{str(number): word for number, word in enumerate(arguments, 1)},
        "f": guess.options.get("f", ""),
        "name": guess.options.get("name", ""),
        "ttl": _seconds(guess.options.get("ttl", "")),
        "path": next((word for word in arguments if word.startswith("/")), ""),
        "server": _source(without_chroot),
    }

    def value_of(found: re.Match[str]) -> str:
        default = found["default"] or ""
        if found["name"] == "--":
            return shlex.join(guess.command) or default
        word = values.get(found["name"], "")
        if word and default.startswith("/"):
            word = as_znode_path(word)
        if chroot and default.startswith("/") and _command_at(hint, found.start()) not in _WITH_CHROOT:
            word = f"/{chroot}{word or default}".rstrip("/")
        if default == "NAME":  # etcdctl takes NAME:PASSWORD.
            word = word.partition(":")[0]
        return shlex.quote(word) if word and word.isprintable() else default

    def with_connection(found: re.Match[str]) -> str:
        command = found["command"]
        connection = _connection(command, guess if command in _WITH_CHROOT else without_chroot)
        return " ".join([found[0], *map(shlex.quote, connection)])

    return re.sub(
        f"{_COMMAND}|{_FIELD}",
        lambda found: with_connection(found) if found["command"] else value_of(found),
        hint,
    )


def _command_at(hint: str, position: int) -> str:
    """Return the last command that begins before this position of a hint, or ""."""
    commands: list[str] = re.findall(_COMMAND, hint[:position])
    return commands[-1] if commands else ""


def _would_write_only_a_part(hint: str, arguments: list[str]) -> bool:
    """Return whether a hint that writes has no field for an argument, which may be a version or a part of the value."""
    return bool(re.search(_WRITE, hint)) and f"{{{len(arguments)}:" not in hint and len(arguments) > 1


def _seconds(ttl: str) -> str:
    """Return the number of seconds in `3600` or `3600s`, or "" for any other form."""
    number = ttl.removesuffix("s")
    return number if number.isdecimal() else ""


def as_znode_path(word: str) -> str:
    """Return a key of another store as a znode's path, or "" if it cannot be one."""
    path = f"/{word.strip('/')}"
    return "" if paths.invalid_reason(path.encode(errors="surrogatepass")) else path


def _source(guess: _Guess) -> str:
    """Return the server for a command that takes its address as an argument."""
    if guess.server:
        return guess.server if ":" in guess.server else f"{guess.server}:2181"
    if "--profile" in guess.login or os.environ.get("ZKSTORE_PROFILE"):
        return "HOST:PORT"
    return os.environ.get("ZKSTORE_SERVER") or "127.0.0.1:2181"


def _connection(command: str, guess: _Guess) -> list[str]:
    if command in _WITHOUT_SERVER:
        return []
    if command in _WITH_SOURCE or not guess.server:
        return guess.login
    return ["--server", guess.server, *guess.login]


def _respelled(guess: _Guess, command: list[str]) -> str:
    """Return the user's own line, with `command` in the place of its first word."""
    program, *subcommand = command
    if program in (*_WITHOUT_SERVER, *_WITH_SOURCE):  # Here, an option such as --host means something else.
        connection, arguments = [], without_password(guess.typed)
    else:
        connection, arguments = _connection(program, guess), list(guess.rest)
    arguments.remove(guess.words[0])
    if not arguments and command[-1] not in _NEED_NO_ARGUMENT:
        return f"  zkstore {' '.join(command)} --help"
    return f"  {shlex.join(['zkstore', program, *connection, *subcommand, *arguments])}"


def _left_out(guess: _Guess, phrase: str) -> str:
    """Say which options the hint has dropped, since one may have been a condition or have named another server."""
    names = [name for name in guess.options if not phrase.endswith(f" -{name}") and name not in ("f", "R")]
    if names in (["output"], ["json"]):
        return "\nFor JSON, add --json."
    if not names:
        return ""
    return f"\nThis leaves out your option {', '.join(names)}; `zkstore help COMMAND` lists what a command has."
