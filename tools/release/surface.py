"""Lists zkstore's public surface: commands, flags, settings, public Python names, and the fields of --json output.

    python -m tools list-public-names data/samples/released/82d0f0f/stopped.tar.gz

prints it as JSON, and `missing` compares two such lists. To find the fields, it runs the commands on a copy of a sample
data directory, a tar archive made by `tools.release.samples`.
"""

import argparse
import io
import json
import os
import re
import socket
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout, suppress
from enum import Enum
from functools import partial
from importlib import import_module
from inspect import Parameter, isclass, isfunction, signature
from pathlib import Path
from types import ModuleType
from typing import Any, Final, cast
from unittest.mock import patch

from zkstore.cli.inspect.program import COMMANDS as QUESTIONS
from zkstore.cli.main import COMMANDS
from zkstore.cli.main import main as zkstore
from zkstore.native import ExtensionState
from zkstore.server.config.settings import SETTINGS
from zkstore.testing.servers import Server

Surface = dict[str, dict[str, list[str] | None]]

MODULES: Final = (
    "zkstore",
    "zkstore.client",
    "zkstore.errors",
    "zkstore.testing.servers",
    "zkstore.testing.pytest_plugin",
)
"""The modules that users may import from."""

_FLAG: Final = re.compile(r"(?<![\w-])--?[a-zA-Z][\w-]*")
_MARKS: Final[dict[object, str]] = {Parameter.KEYWORD_ONLY: "*", Parameter.VAR_KEYWORD: "**"}
_EXTENSION_LABELS: Final = {f"zk_{state}_zkstore_extension" for state in ExtensionState}
"""Which of these labels a server reports depends on its installation, not on its release."""

_EXAMPLES: Final = (
    *(f"inspect DATA {question} --json" for question in ("summary", "sessions", "verify", "top", "log --limit 0")),
    *(f"inspect DATA {question} /app --json" for question in ("ls", "tree", "get", "stat", "acl", "du")),
    *(f"inspect DATA {question} /app --json" for question in ("history", "blame")),
    "inspect DATA find app --json",
    "inspect DATA grep one --at 3 --json",
    "diff DATA --from 3 --json",
    "verify DATA --json",
    "backup DATA HOME/backup.zkb --json",
    "restore HOME/backup.zkb HOME/restored --json",
    "restore HOME/backup.zkb --subtree /app --as /copy --to SERVER --json",
    "undo DATA --txn 4 --json",
    "export DATA HOME/tree.jsonl --format jsonl --json",
    "export DATA HOME/apache --format apache --json",
    "import HOME/tree.jsonl HOME/imported --json",
    "failpoints --json",
    "status SERVER --json",
    "shell --server SERVER --json get -s /app",
    "shell --server SERVER --json stat /app",
    "shell --server SERVER --json getAcl /app",
)
"""The commands whose JSON fields are recorded. DATA, HOME and SERVER are placeholders."""
_WORDS: Final = ("mntr", "srvr", "conf")
_LABEL: Final = re.compile(r"^[^\t=:]+(?=[\t=:])", re.MULTILINE)


def surface(sample: Path) -> Surface:
    """Return the surface of the current checkout."""
    return {"flags": flags(), "names": names(), "fields": fields(sample)}


def missing(before: Surface, now: Surface) -> list[str]:
    """Return one line for each part of `before` that is gone or incompatible in `now`."""
    lost = []
    for kind, entries in before.items():
        for name, had in entries.items():
            if name not in now[kind]:
                lost.append(f"{kind}: {name}")
                continue
            has = now[kind][name]
            if had is None:
                continue
            if kind == "names":
                lost += [f"{name}: {change}" for change in _changes(had, has or [])]
            else:
                lost += [f"{kind}: {name}: {each}" for each in had if each not in (has or [])]
    return lost


# --- flags and settings ---------------------------------------------------------------------------


def flags() -> dict[str, list[str] | None]:
    """Return the flags by command, and the zoo.cfg keys under `settings`."""
    found: dict[str, list[str] | None] = {"settings": sorted(setting.key for setting in SETTINGS)}
    for command in COMMANDS:
        found[command] = _flags_in(partial(zkstore, [command, "--help"]))
    found["serve"] = _flags_in(partial(zkstore, ["serve", "--help-all"]))  # Its --help has only the common flags.
    for question in QUESTIONS:
        found[f"inspect data {question}"] = _flags_in(partial(zkstore, ["inspect", "data", question, "--help"]))
    return found


def _flags_in(show_help: Callable[[], object]) -> list[str]:
    # Use a wide terminal, so that no flag is broken across lines.
    with patch.dict(os.environ, COLUMNS="1000"):
        return sorted(set(_FLAG.findall(_stdout_of(show_help))))


def _stdout_of(run: Callable[[], object]) -> str:
    out = io.StringIO()
    with redirect_stdout(out), redirect_stderr(io.StringIO()), suppress(SystemExit):
        run()
    return out.getvalue()


# --- names ----------------------------------------------------------------------------------------


def names() -> dict[str, list[str] | None]:
    """Return every public name, with its parameters if it is callable.

    A leading `*` marks a keyword-only parameter, and a trailing `=` an optional one.
    """
    found: dict[str, list[str] | None] = {}
    for module in map(import_module, MODULES):
        for name in _public(module):
            value = getattr(module, name)
            found[f"{module.__name__}.{name}"] = _parameters(value)
            ancestors = value.__mro__ if isclass(value) else ()
            for each in reversed([each for each in ancestors if each.__module__.startswith("zkstore")]):
                for member in vars(each):
                    if not member.startswith("_"):
                        found[f"{module.__name__}.{name}.{member}"] = _parameters(vars(each)[member])
    return found


def _public(module: ModuleType) -> Iterable[str]:
    listed = getattr(module, "__all__", None)
    if listed is not None:
        return cast(Sequence[str], listed)
    return [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", None) == module.__name__
    ]


def _parameters(value: object) -> list[str] | None:
    value = getattr(value, "__wrapped__", value)  # Unwrap a pytest fixture.
    value = getattr(value, "__func__", value)
    if not (isfunction(value) or isclass(value)) or (isclass(value) and issubclass(value, Enum)):
        return None
    try:
        parameters = signature(value).parameters.values()
    except ValueError:  # An exception class without its own __init__ has no signature.
        return None
    return [_parameter(parameter) for parameter in parameters]


def _parameter(parameter: Parameter) -> str:
    mark = _MARKS.get(parameter.kind, "")
    return f"{mark}{parameter.name}{'' if parameter.default is Parameter.empty else '='}"


def _changes(had: Sequence[str], has: Sequence[str]) -> Iterable[str]:
    """Yield the changes that break existing calls: a parameter that is removed, moved, or newly required."""
    by_place = [each for each in had if not each.startswith("*")]
    known = {each.strip("*=") for each in has}
    takes_any = any(each.startswith("**") for each in has)
    for place, name in enumerate(by_place):
        if has[place : place + 1] not in ([name], [f"{name}="]):
            yield f"parameter {name.rstrip('=')} is not at place {place + 1}, or must be given"
    yield from (f"no parameter {each.strip('*=')}" for each in had if each.strip("*=") not in known and not takes_any)
    before = {each.strip("*=") for each in had}
    for each in has:
        if not each.endswith("=") and not each.startswith("**") and each.strip("*") not in before:
            yield f"parameter {each.strip('*')} must be given"


# --- fields ---------------------------------------------------------------------------------------


def fields(sample: Path) -> dict[str, list[str] | None]:
    """Return the fields of the --json output of `_EXAMPLES`, and the labels of mntr, srvr and conf."""
    found: dict[str, list[str] | None] = {}
    with tempfile.TemporaryDirectory() as home, tarfile.open(sample) as archive:
        archive.extractall(home)
        data = next(path for path in Path(home).iterdir() if path.is_dir())
        with Server(four_letter_words="*") as server:
            places = {"DATA": str(data), "HOME": home, "SERVER": server.address}
            _stdout_of(partial(zkstore, ["shell", "--server", server.address, "create", "/app", "two"]))
            for example in _EXAMPLES:
                command = [_filled(word, places) for word in example.split()]
                said = _stdout_of(partial(zkstore, command))
                found[example] = sorted(set(_paths(_values(said))))
            for word in _WORDS:
                labels = set(_LABEL.findall(_four_letter_word(server.port, word)))
                found[word] = sorted(labels | _EXTENSION_LABELS if labels & _EXTENSION_LABELS else labels)
    return found


def _four_letter_word(port: int, word: str) -> str:
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(word.encode())
        return b"".join(iter(lambda: connection.recv(65536), b"")).decode()


def _filled(word: str, places: Mapping[str, str]) -> str:
    for name, place in places.items():
        word = word.replace(name, place)
    return word


def _values(text: str) -> list[Any]:
    try:
        return [json.loads(text)]
    except json.JSONDecodeError:
        return [json.loads(line) for line in text.splitlines()]


def _paths(value: Any, at: str = "") -> Iterable[str]:
    """Yield the path of every field in a JSON value, such as `servers[].mode`."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield f"{at}.{name}".lstrip(".")
            yield from _paths(inner, f"{at}.{name}")
    elif isinstance(value, list):
        for inner in value:
            yield from _paths(inner, f"{at}[]" if at else "")


def main(arguments: Sequence[str]) -> int:
    """Print the surface of this checkout as JSON."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sample", type=Path, help="a tar archive of a data directory")
    print(json.dumps(surface(parser.parse_args(arguments).sample), indent=1))
    return 0
