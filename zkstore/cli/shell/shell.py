"""The state that shell commands work with: settings, client and output. This module does not import trio."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple
lazy import ssl
lazy from contextlib import AbstractAsyncContextManager

from zkstore.cli.common import terminal
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.client.operations import Operations
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import ClientError
lazy from zkstore.client import Watch
lazy from zkstore.client.client import Client

HISTORY_LINES: Final = 11
"""How many commands `history` shows: itself and the ten before it."""

INTERRUPTED: Final = 130
"""The exit status after Ctrl-C: 128 + SIGINT, as in other shells."""


class Settings(NamedTuple):
    """The shell's command-line options.

    Attributes:
        input_use: what standard input carries, if it is not free for data.
        file_content: what came of reading a single command's --file before it connected, if that was done.
    """

    servers: str
    timeout_ms: int
    read_only: bool
    wait: bool
    as_json: bool
    auth: Sequence[tuple[str, bytes]] = ()
    tls: ssl.SSLContext | None = None
    input_use: str = ""
    file_content: bytes | ClientError | None = None


class NeedsLiveShellError(Exception):
    """A single command has changed nothing so far, and must run again in a `LiveShell`."""


class Shell:
    """The state of one run of the shell. This base class serves a single command; `LiveShell` serves many.

    Attributes:
        watch: receives the events of all watches that commands set. It is None for a single command.
    """

    def __init__(self, settings: Settings, client: Operations | None = None) -> None:
        self.settings = settings
        self.servers = settings.servers
        self.history: list[str] = []
        self.prints_watches = True
        self.quitting = False
        self.added_logins: list[tuple[str, bytes | None]] = []
        self.watch: Watch | None = None
        self._client = client

    @property
    def client(self) -> Operations:
        """The client. Raises ClientError if the shell is not connected."""
        if self._client is None:
            raise ClientError("Not connected")
        return self._client

    @property
    def is_open(self) -> bool:
        """Whether the shell has a client, even if that client is disconnected at the moment."""
        return self._client is not None

    def live_client(self) -> Client:
        """Return the client of a `LiveShell`, which has an event loop. This class raises NeedsLiveShellError."""
        raise NeedsLiveShellError

    def renewing_client(self) -> AbstractAsyncContextManager[Client]:
        """Return a client for a recipe, which replaces a lost session. This class raises NeedsLiveShellError."""
        raise NeedsLiveShellError

    # --- output -------------------------------------------------------------------------------------

    def print_result(self, result: CommandResult) -> None:
        """Print a command's result, after any events that arrived before its reply."""
        self.print_waiting_events()
        if result.notice:
            terminal.print_error(result.notice)
        if self.settings.as_json:
            terminal.print_json(result.value)
        elif result.raw is not None:
            terminal.print_bytes(result.raw)
        elif result.text is not None:
            terminal.print_text(result.text)

    def print_error(self, message: str) -> None:
        """Print a message of one or more lines on stderr."""
        self.print_waiting_events()
        for line in message.split("\n"):
            terminal.print_error(line)

    def print_event(self, event: WatchEvent) -> None:
        """Print one watch event."""
        if self.settings.as_json:
            terminal.print_json(formatting.event_value(event))
        else:
            terminal.print_text(formatting.event_text(event))

    def print_waiting_events(self) -> None:
        """Print the events that have arrived. A single-command shell has none."""
