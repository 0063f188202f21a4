"""Runs a command line or sends an HTTP request, as a user does, and returns the `Outcome`."""

import gc
import http.client
import io
import json
import os
import shlex
import traceback
from collections.abc import Iterator, Sequence
from contextlib import closing, redirect_stderr, redirect_stdout
from typing import Final
from unittest import mock

from tests.interop.processes import ENVIRONMENT, run_zkstore
from tests.waiting import DEADLINE_S
from tools.harness.in_use.task import Outcome
from tools.harness.in_use.users import User
from zkstore.cli.main import main

_NEED_OWN_PROCESS: Final = ("lock", "sweep", "crash-test", "serve")
"""These take over signals, or start processes."""


class _Stream(io.BytesIO):
    """Keeps what is written, and also adds it to a screen that it shares with another stream."""

    def __init__(self, screen: bytearray) -> None:
        super().__init__()
        self._screen = screen

    def write(self, data: bytes) -> int:
        self._screen += data
        return super().write(data)


class Terminal:
    """Runs commands whose default server is `address`."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._screen = bytearray()
        self._shown_first: str | None = None

    def note_write(self) -> None:
        """Note that the running command is about to write."""
        if self._shown_first is None:
            self._shown_first = self._screen.decode(errors="replace")

    def run(self, user: User, arguments: Sequence[str], typed: str = "") -> Outcome:
        variables = {"ZKSTORE_SERVER": self._address}
        if user.password:
            variables["ZKSTORE_AUTH"] = f"digest:{user.credential}"
        self._screen, self._shown_first = bytearray(), None
        if arguments[0] in _NEED_OWN_PROCESS:
            with mock.patch.dict(ENVIRONMENT, variables):
                done = run_zkstore(*arguments, given=typed)
            code, text, body = done.returncode, done.stderr + done.stdout, done.stdout.encode()
        else:
            with mock.patch.dict(os.environ, variables):
                code, body = self._run_here(arguments, typed)
            text = self._screen.decode(errors="replace")
        shown_first = text if self._shown_first is None else self._shown_first
        last_line = text.strip().rpartition("\n")[2]
        has_omissions = code == 1 and "left out" in last_line
        return Outcome(
            shlex.join(["zkstore", *arguments]), code == 0, text, last_line, shown_first, body, has_omissions
        )

    def _run_here(self, arguments: Sequence[str], typed: str) -> tuple[object, bytes]:
        body = _Stream(self._screen)
        with (
            io.TextIOWrapper(body, "utf-8", write_through=True) as stdout,
            io.TextIOWrapper(_Stream(self._screen), "utf-8", write_through=True) as stderr,
            redirect_stdout(stdout),
            redirect_stderr(stderr),
            mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(typed.encode()), "utf-8")),
            mock.patch("sys.argv", ["zkstore", *arguments]),
            mock.patch.object(gc, "freeze"),  # It would keep the servers of all tests in memory.
        ):
            try:
                code = main()
            except SystemExit as stop:
                code = stop.code or 0
            except Exception:  # noqa: BLE001
                traceback.print_exc()
                code = 1
            return code, body.getvalue()


def command_name(arguments: Sequence[str]) -> str:
    """Return a name such as "undo", "shell get" or "inspect log"."""
    match arguments:
        case ["shell", command, *_]:
            return f"shell {command}"
        case ["inspect", _, command, *_]:
            return f"inspect {command}"
    return arguments[0]


def route_name(method: str, target: str) -> str:
    return f"{method} {target.partition('?')[0]}"


def request(port: int, user: User, method: str, target: str, body: bytes | dict | None = None) -> Outcome:
    if isinstance(body, dict):
        body = json.dumps(body).encode()
    headers = {"Authorization": f"digest {user.credential}"} if user.password else {}
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
        connection.request(method, target, body, headers)
        with connection.getresponse() as response:
            is_endless = response.headers.get_content_type() == "text/event-stream"
            content = response.readline() if is_endless else response.read()
    fields = _fields_of(content)
    complaints = [fields["error"]] if fields.get("error") else []
    if method != "GET":  # The warnings of a read are about the server.
        complaints += fields.get("warnings", [])
    text = "\n".join(_lines(fields)) if fields else content.decode(errors="replace")
    command = f"{method} {target} {(body or b'')[:200]!r}"
    has_ended = response.status < 400 and not fields.get("error")
    is_success, has_omissions = has_ended and not complaints, (has_ended and bool(complaints)) or "omitted" in fields
    return Outcome(command, is_success, text, "; ".join(complaints), body=content, has_omissions=has_omissions)


def _fields_of(content: bytes) -> dict:
    try:
        fields = json.loads(content)
    except ValueError:
        return {}
    return fields if isinstance(fields, dict) else {}


def _lines(fields: dict) -> Iterator[str]:
    """Lay a reply out as a page does, with a line for each item of a list."""
    for name, value in fields.items():
        if isinstance(value, dict):
            yield from _lines(value)
        else:
            yield from (f"{name}: {item}" for item in (value if isinstance(value, list) else [value]))
