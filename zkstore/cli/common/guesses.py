"""Finds the hint of `tasks` for a command line that was meant for another tool.

If the line says where to connect, the hint's commands get `--server HOST:PORT`, so that a copy of one never acts on the
default server instead.
"""

import os
import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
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

_SECRET_OPTIONS: Final = ("auth", "user", "password", "token")
_OWN_OPTIONS: Final = ("server", "profile", "auth", "auth-file", "ca", "cert", "key", "client-configuration")
_CONNECTION_OPTIONS: Final = (
    *("servers", "endpoints", "endpoint", "http-addr", "host", "zookeeper", "h", "port", "p"),
    *_OWN_OPTIONS,
    *_SECRET_OPTIONS,
)
"""The options that say where to connect, or as whom. So does any option before HOST:PORT."""
_ADDRESS_OPTIONS: Final = ("s", "url", "addr", "address", "connect", "hosts", "bootstrap-server")
_FOREIGN_OPTIONS: Final = {*_CONNECTION_OPTIONS, *_ADDRESS_OPTIONS}.difference(_OWN_OPTIONS)
"""The options that only other tools have for a server or a login."""
_OUTPUT_OPTIONS: Final = ("o", "w", "output", "format", "write-out")
_VALUE_OPTIONS: Final = ("f", "ttl", "lease", "rev", "n", "name", "namespace", "context", "timeout", "data-dir")
"""The other options whose next word is their value, and no argument."""

_WITHOUT_SERVER: Final = (
    *("serve", "init", "digest", "link", "verify", "reset", "import", "manual", "failpoints"),
    *("crash-test", "sweep", "observe", "takeover", "inspect", "export", "restore", "diff"),
)
"""The commands that have no --server."""

_NEED_NO_ARGUMENT: Final = (
    *("serve", "status", "top", "limits", "link", "shell", "locks", "tree", "manual", "failpoints"),
    *("whoami", "services", "getEphemerals"),
)
_HARD_TO_UNDO: Final = ("reset", "forget", "end", "refuse", "takeover", "deleteall", "rm")
"""A mistyped name may have meant something else, so it leads only to the help of these commands."""

_FILL_IN: Final = "Put your servers in the place of HOST:PORT, and add your login."

_COMMAND: Final = r"(?m:^  |\| )zkstore (?P<command>[a-z][\w-]*+)(?! --help)"
_ADDRESS: Final = r"\S+:\d+(/\S*)?"
_OPTION: Final = re.compile(r"--?(?P<name>[A-Za-z?][\w-]*)(?:=(?P<value>.*))?", re.DOTALL)


@dataclass
class _Guess:
    """A command line, as far as it can be read without knowing its tool.

    Attributes:
        words: the command and its arguments.
        options: the names that the tables have for its options, without those of `connection`.
        has_command: something follows `--`.
        connection, rest: the options that say where to connect and as whom, and all else, as they were typed.
        is_foreign: `connection` has an option of another tool.
    """

    words: list[str] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    has_command: bool = False
    connection: list[str] = field(default_factory=list)
    rest: list[str] = field(default_factory=list)
    is_foreign: bool = False


def for_command(typed: Sequence[str], commands: Mapping[str, str], shell_commands: Collection[str]) -> str:
    """Return the hint for a line that begins with no command. `commands` has the summary of each."""
    guess = _read(typed)
    if typed[0].startswith("-") and (hint := HINTS.get(f"-{typed[0].lstrip('-')}")):
        return hint
    if not guess.words:
        return _with_server(HINTS["shell"], guess) if guess.connection else HINTS["-help"]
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


def without_password(words: Sequence[str]) -> list[str]:
    """Return a command's arguments for a message, which may go to a log."""
    secret = f"--?(?:{'|'.join(_SECRET_OPTIONS)})"
    shown = [re.sub(f"(?s)^({secret})=.*", r"\1=...", word) for word in words]
    return ["..." if re.fullmatch(secret, before) else word for before, word in pairwise(["", *shown])]


def as_znode_path(word: str) -> str:
    """Return a key of another store as a znode's path, or "" if it cannot be one."""
    path = f"/{word.strip('/')}"
    return "" if paths.invalid_reason(path.encode(errors="surrogatepass")) else path


# --- reading a line -----------------------------------------------------------------------------------


def _read(typed: Sequence[str]) -> _Guess:
    guess = _Guess()
    left = list(typed)
    while left:
        word = left.pop(0)
        if word == "--":
            guess.has_command = bool(left)
            guess.rest += [word, *left]
            break
        if option := _OPTION.fullmatch(word):
            _read_option(guess, option, left)
            continue
        guess.rest.append(word)
        if word.startswith("@"):
            guess.options.append("f")
        else:
            guess.words.append(word)
    if _has_prefix(guess.words):
        guess.rest.remove(guess.words.pop(0))
    return guess


def _has_prefix(words: list[str]) -> bool:
    if len(words) > 2 and words[0] in _PREFIXES_OF_PATHS:
        return words[1] in HINTS and words[2].startswith("/")
    return len(words) > 1 and words[0] in _PREFIXES


def _read_option(guess: _Guess, option: re.Match[str], left: list[str]) -> None:
    """Add an option to `guess`. Its value is taken from `left`, unless it has one after an equals sign."""
    name = _OPTIONS.get(option["name"], option["name"])
    value = option["value"] or "".join(left[:1])
    is_connection = name in _CONNECTION_OPTIONS or re.fullmatch(_ADDRESS, value)
    is_json = name in _OUTPUT_OPTIONS and value == "json"
    typed = [option[0]]
    if option["value"] is None and left and (is_connection or is_json or name in _VALUE_OPTIONS):
        typed.append(left.pop(0))
    if (is_connection and value) or name == "tls":
        guess.connection += typed
        guess.is_foreign |= name in _FOREIGN_OPTIONS
    else:
        guess.options.append("output" if is_json else name)
        guess.rest += ["--json"] if is_json else typed


# --- finding its hint ---------------------------------------------------------------------------------


def _look_up(guess: _Guess, phrases: Callable[[_Guess], Iterator[str]]) -> str:
    if guess.words and (phrase := next(filter(HINTS.__contains__, phrases(guess)), "")):
        return _with_server(HINTS[phrase], guess) + _left_out(guess, phrase)
    return ""


def _two_words(guess: _Guess) -> Iterator[str]:
    """Yield the phrases in which a second word or an option counts, the most exact one first."""
    first, *arguments = map(str.lower, guess.words)
    if arguments:
        yield from _thing_with_verb(first, arguments[0])
        if first in _VERBS and (thing := _thing(arguments[0])):
            yield from _thing_with_verb(thing, first)
            yield thing
    for name in guess.options:
        yield f"{first} -{name}"
    if guess.has_command:
        yield f"{first} --"
    for word in arguments[2:]:  # as in `set KEY VALUE NX`
        yield f"{first} -{_OPTIONS.get(word, word)}"


def _znode_for_file(guess: _Guess) -> Iterator[str]:
    """Yield the phrase for `restore /app`, if not even the first folder of that path is on the disk."""
    first, *arguments = guess.words
    if arguments and (top := re.match(r"/[^/]+", arguments[0])) and not os.path.lexists(top[0]):
        yield f"{first} /PATH"


def _any_phrase(guess: _Guess) -> Iterator[str]:
    yield from _two_words(guess)
    first, second, *_ = *guess.words, ""
    if thing := _thing(first.lower()):
        if second not in _VERBS:  # as in `cluster upgrade`
            yield _thing(second) or second
        yield thing
    yield first.lower()


def _parts_of_phrase(guess: _Guess) -> Iterator[str]:
    """Yield the phrases that leave out an unknown part, as in `list-locks` or `sys health`."""
    first, *arguments = guess.words
    if parts := _parts(first):
        yield from _two_words(_Guess([*parts, *arguments]))
    nouns = [part for part in reversed(parts) if part not in _VERBS]
    for part in (*nouns, *parts, *arguments[:1]):
        yield _thing(part) or part


def _thing_with_verb(word: str, verb: str) -> Iterator[str]:
    thing = _thing(word) or word
    yield f"{thing} {verb}"
    if verb in _VERBS:
        yield f"{thing} {_VERBS[verb]}"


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


def _with_server(hint: str, guess: _Guess) -> str:
    if not (guess.connection or any(re.fullmatch(_ADDRESS, word) for word in guess.words)):
        return hint
    hint = re.sub(
        _COMMAND, lambda found: found[0] + ("" if found["command"] in _WITHOUT_SERVER else " --server HOST:PORT"), hint
    )
    return f"{hint}\n{_FILL_IN}" if "HOST:PORT" in hint else hint


def _respelled(guess: _Guess, command: list[str]) -> str:
    """Return the user's own line, with `command` in the place of its first word."""
    program, *subcommand = command
    arguments = list(guess.rest)
    arguments.remove(guess.words[0])
    if not arguments and command[-1] not in _NEED_NO_ARGUMENT:
        return f"  zkstore {' '.join(command)} --help"
    is_replaced = guess.is_foreign and program not in _WITHOUT_SERVER
    connection = ["--server", "HOST:PORT"] if is_replaced else guess.connection
    line = f"  {shlex.join(without_password(['zkstore', program, *connection, *subcommand, *arguments]))}"
    return f"{line}\n{_FILL_IN}" if is_replaced else line


def _left_out(guess: _Guess, phrase: str) -> str:
    """Say which options the hint has dropped, since one may have been a condition or have named another server."""
    names = [name for name in guess.options if not phrase.endswith(f" -{name}") and name not in ("f", "R")]
    if names in (["output"], ["json"]):
        return "\nFor JSON, add --json."
    if not names:
        return ""
    return f"\nThis leaves out your option {', '.join(names)}; `zkstore help COMMAND` lists what a command has."
