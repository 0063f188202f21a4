"""A shell whose session and watches persist between commands.

Events are printed as they arrive, and before the output of the command that caused them.
"""

import os
import sys
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from math import inf
from typing import Final

import trio

from zkstore.cli.common import terminal
from zkstore.cli.shell import formatting
from zkstore.cli.shell.shell import Settings, Shell
from zkstore.client import Client, SessionState, Watch, WatchEvent, connect, dial_tcp, dial_tls
from zkstore.control.connect_errors import no_listener_hint, refusal_hint
from zkstore.errors import ClientError

SLOW_CONNECT_S: Final = 2.0
"""After this long without a connection, the shell reports that it is still trying."""

_NO_LISTENER_MS: Final = 3_000


class _NotifyingWatch(Watch):
    """A watch that signals new events without dequeuing them.

    A task that waited by receiving from the queue would take an event out, but could not print it until the task next
    runs. Meanwhile, another task could print later events first.
    """

    def __init__(self) -> None:
        super().__init__()
        self._changed = trio.Event()

    async def wait_for_change(self) -> None:
        """Wait until an event has arrived or the watch has closed since the last call."""
        await self._changed.wait()
        self._changed = trio.Event()

    def put(self, event: WatchEvent) -> None:
        super().put(event)
        self._changed.set()

    def close(self) -> None:
        super().close()
        self._changed.set()


class LiveShell(Shell):
    """A `Shell` with a long-lived client. The client and the tasks that print events run in `nursery`."""

    def __init__(self, settings: Settings, nursery: trio.Nursery, *, prints_states: bool) -> None:
        super().__init__(settings)
        self.watch: _NotifyingWatch = _NotifyingWatch()
        self._nursery = nursery
        self.prints_states = prints_states
        self._is_single_command = not prints_states
        self.last_status: int | None = None
        """The exit status of the last command that ran to its end."""
        self._given_up_s = inf
        """The trio time at which a disconnected session counts as expired, or `inf` if there is no such deadline."""
        self._command_scope = trio.CancelScope()  # the last result of `until_given_up`
        self._client: Client | None = None
        self._release = trio.Event()  # tells `_run_client` to close the client
        self._released = trio.Event()  # says that it has done so

    def live_client(self) -> Client:
        return self.client

    def renewing_client(self) -> AbstractAsyncContextManager[Client]:
        """Return the client, or a second one if more commands follow: they must notice that their session has ended."""
        if self._is_single_command:
            return nullcontext(self.client)
        return self._new_client([*self.settings.auth, *self.added_logins])

    # --- the connection -----------------------------------------------------------------------------

    @property
    def client(self) -> Client:
        """The client. Raises ClientError if the shell is not connected."""
        if self._client is None:
            raise ClientError("Not connected")
        return self._client

    @property
    def state(self) -> SessionState:
        """The session's state."""
        return SessionState.CLOSED if self._client is None else self._client.state

    async def open(self, servers: str) -> None:
        """Close any current session and open a new one. Raises ConnectionLossError, AuthFailedError or ConfigError."""
        await self.close()
        self.servers = servers
        self.added_logins.clear()  # They were for the last session, and perhaps for other servers.
        self._client = await self._nursery.start(self._run_client)

    async def close(self) -> None:
        """End the session."""
        if self._client is None:
            return
        self._client = None
        self._release.set()
        await self._released.wait()

    async def _run_client(self, task_status: trio.TaskStatus[Client]) -> None:
        """Keep a client open until `close`. This is a separate task because a client is bound to its `async with`."""
        release = self._release = trio.Event()
        released = self._released = trio.Event()
        watch = self.watch = _NotifyingWatch()
        client = self._new_client(self.settings.auth)
        self._nursery.start_soon(self._report_slow_connect, client)
        try:
            async with client:
                self._nursery.start_soon(self._print_events, watch)
                self._nursery.start_soon(self._follow_states, client)
                task_status.started(client)
                await release.wait()
        finally:
            watch.close()
            released.set()

    def _new_client(self, logins: Iterable[tuple[str, bytes | None]]) -> Client:
        return connect(
            self.servers,
            timeout_ms=self.settings.timeout_ms,
            connect_timeout_ms=self._connect_timeout_ms(),
            read_only=self.settings.read_only,
            auth=logins,
            dial=dial_tcp if self.settings.tls is None else dial_tls(self.settings.tls),
        )

    def _connect_timeout_ms(self) -> float | None:
        """Return how long to try to connect, or None for the client's default.

        A script gets the full time, because it may have just started its server. An interactive user waits less long
        if nothing listens at the server's address, because the port is probably mistyped.
        """
        if self.settings.wait:
            return inf
        # A command that is typed at a prompt leads its own process group. In a script, it shares the script's group.
        is_typed = sys.stderr.isatty() and os.getpgrp() == os.getpid()
        return min(self.settings.timeout_ms, _NO_LISTENER_MS) if is_typed and no_listener_hint(self.servers) else None

    async def _report_slow_connect(self, client: Client) -> None:
        await trio.sleep(SLOW_CONNECT_S)
        if client.state is SessionState.CONNECTING:
            hint = no_listener_hint(self.servers) or refusal_hint(self.servers, str(client.failure))
            terminal.print_error(f"still trying {self.servers} ({client.failure}){hint}")

    def until_given_up(self) -> trio.CancelScope:
        """Return a scope that is cancelled once the servers have been unreachable for a whole session timeout."""
        self._command_scope = trio.CancelScope(deadline=self._given_up_s)
        return self._command_scope

    # --- output -------------------------------------------------------------------------------------

    def print_waiting_events(self) -> None:
        """Print the events that have arrived."""
        with suppress(trio.WouldBlock, trio.EndOfChannel, ClientError):
            while True:
                self._event(self.watch.receive_nowait())

    async def _print_events(self, watch: _NotifyingWatch) -> None:
        while not watch.closed:
            await watch.wait_for_change()
            self.print_waiting_events()

    async def _follow_states(self, client: Client) -> None:
        async for state in client.states():
            is_waiting = state is SessionState.SUSPENDED and not self.settings.wait
            self._given_up_s = trio.current_time() + client.timeout_ms / 1000 if is_waiting else inf
            self._command_scope.deadline = self._given_up_s
            block = formatting.state_text(state)
            shows_states = self.prints_states and self.prints_watches and not self.settings.as_json
            if shows_states and block:
                print(block, flush=True)

    def _event(self, event: WatchEvent) -> None:
        if self.prints_watches:
            self.print_event(event)
