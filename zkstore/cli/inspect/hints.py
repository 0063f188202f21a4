"""What to tell a user who guesses a command that `inspect` lacks, or puts its words in another order."""

import os
import shlex
from collections.abc import Collection
from typing import Final

from zkstore.cli.common import guesses
from zkstore.cli.common.hints import mistyped

SYNONYMS: Final = {
    **dict.fromkeys(("info", "status", "stats", "describe", "overview", "header", "count"), "summary"),
    **dict.fromkeys(("list", "dir", "children"), "ls"),
    **dict.fromkeys(("keys", "nodes", "znodes", "paths"), "tree"),
    **dict.fromkeys(("cat", "show", "read", "print", "value"), "get"),
    **dict.fromkeys(("exists", "meta", "metadata"), "stat"),
    **dict.fromkeys(("getAcl", "acls", "permissions", "access"), "acl"),
    **dict.fromkeys(("clients", "connections", "ephemerals", "leases", "locks", "owners"), "sessions"),
    **dict.fromkeys(("scan", "glob", "locate"), "find"),
    **dict.fromkeys(("search", "query", "match"), "grep"),
    **dict.fromkeys(("size", "sizes", "usage", "df"), "du"),
    **dict.fromkeys(("largest", "biggest", "bigkeys"), "top"),
    **dict.fromkeys(("logs", "txns", "txnlog", "transactions", "wal", "tail", "events", "changes"), "log"),
    **dict.fromkeys(("checkpoint", "checkpoints"), "snapshots"),
    **dict.fromkeys(("writers", "hotkeys", "activity"), "writes"),
    **dict.fromkeys(("versions", "revisions"), "history"),
    **dict.fromkeys(("who", "annotate"), "blame"),
    **dict.fromkeys(("removed", "deletes", "deletions", "undelete", "trash"), "deleted"),
    **dict.fromkeys(("check", "fsck", "validate", "hash"), "verify"),
    **dict.fromkeys(("ui", "browse", "open", "serve", "shell"), "web"),
}

_REQUIRED: Final = {
    **dict.fromkeys(("get", "stat", "acl", "history", "blame"), "/ZNODE"),
    **dict.fromkeys(("find", "grep"), "PATTERN"),
}
"""The argument without which a command does not run."""

_EXPORT: Final = "To print the whole tree, with one line for each znode:\n  zkstore export --format jsonl {path} -"
OWN_COMMANDS: Final = {
    **dict.fromkeys(("diff", "compare"), "To compare it with another tree:\n  zkstore diff {path} {other}"),
    **dict.fromkeys(("export", "dump", "json"), _EXPORT),
    "backup": "To write it into a backup:\n  zkstore backup {path} NEWFILE",
    **dict.fromkeys(("restore", "extract"), "To make a data directory of it:\n  zkstore restore {path} NEWDIR"),
    "repair": "To save what is intact:\n  zkstore verify {path} --repair-to NEWDIR",
}
"""The tasks of `zkstore`'s other commands that users look for here, because they take the same path.

A hint drops the other arguments of a command that writes, which would take a znode's path for the file to write.
"""


def for_command(path: str, command: str, rest: list[str], commands: Collection[str]) -> str:
    """Return the message for `zkstore inspect PATH COMMAND REST`, whose COMMAND is not one of `commands`."""
    if not os.path.lexists(path) and (path in commands or path in SYNONYMS or path in OWN_COMMANDS):
        return f"the path comes first, then the command.\n{_hint(command, path, rest, commands)}"
    return f"unknown command {command!r}.\n{_hint(path, command, rest, commands)}"


def _hint(path: str, command: str, rest: list[str], commands: Collection[str]) -> str:
    if command in OWN_COMMANDS:
        return OWN_COMMANDS[command].format(path=shlex.quote(path), other=shlex.join(rest) or "OTHER")
    if command in commands:
        return _line(path, command, rest)
    if meant := SYNONYMS.get(command) or mistyped(command, commands):
        return f"Did you mean {meant}?\n{_line(path, meant, rest)}"
    if command.startswith("/"):
        data, subtree = _line(path, "get", [command]), _line(path, "tree", [command])
        return f"To print that znode's data:\n{data}\nTo draw its subtree:\n{subtree}"
    return "To list the commands:\n  zkstore inspect --help"


def _line(path: str, command: str, rest: list[str]) -> str:
    if not rest and command in _REQUIRED:
        rest = [_REQUIRED[command]]
    return f"  {shlex.join(['zkstore', 'inspect', path, command, *guesses.without_password(rest)])}"
