"""Connections to the old servers' machines. On each, a shell runs the control script from `remote_script`."""

from __future__ import annotations

import secrets
import shlex
import subprocess
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import IO, Final, NamedTuple

import trio

from zkstore.control.takeover.remote_script import ProcessLocator, fill_template
from zkstore.control.takeover.remote_script import control_script as shell_line
from zkstore.errors import ZkStoreError

_BYTES_MAX: Final = 1 << 12
_SECRET_BYTES: Final = 16
_HANDSHAKE_TIMEOUT_S: Final = 5.0
_EXIT_TIMEOUT_S: Final = 2.0

_ENDED: Final = "ended"
_FAILURES: Final = {
    _ENDED: (
        "the shell on that machine has ended",
        "Check that the machine is up, and that --run reaches it without asking for a password",
    ),
    "absent": (
        "no running ZooKeeper is found there",
        "Check --service, --container or --pid-file. If the server is down, start it or remove it from the ensemble",
    ),
    "astray": ("it does not follow the leader", "Try again once it does"),
    "forbidden": ("the user there may not stop ZooKeeper", "Let --run log in as root, or use sudo"),
    "unfenced": ("the automatic restart cannot be switched off", "Let --run log in as root, or use sudo"),
    "restarts": (
        "the container has a restart policy, and `docker update` there cannot change it",
        "Use Podman 5.1 or later, or create the container again without --restart",
    ),
}
"""The problem and the advice for each failure reply of the control script."""


class OldServer(NamedTuple):
    """An Apache server, as listed in /zookeeper/config."""

    server_id: int
    host: str
    peer_port: int
    election_port: int
    is_voter: bool

    def __str__(self) -> str:
        return f"old server {self.server_id} ({self.host})"


class MachineError(ZkStoreError):
    """The control script on an old machine could not be started, or a command to it failed."""


class OldMachine:
    """A connection to the control script on one old machine. `errors` is the file that captures its stderr."""

    def __init__(
        self,
        server: OldServer,
        sender: trio.abc.SendStream,
        receiver: trio.abc.ReceiveStream,
        errors: IO[bytes] | None = None,
    ) -> None:
        self._errors = errors
        self.server = server
        self._sender = sender
        self._receiver = receiver
        self._unread = b""

    async def send(self, word: str) -> str:
        """Send a command and return the reply. Raises MachineError."""
        try:
            await self._sender.send_all(f"{word}\n".encode())
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            raise self._failure(_ENDED) from None
        return await self.receive()

    async def receive(self) -> str:
        """Return the script's next line of output. Raises MachineError."""
        while b"\n" not in self._unread:
            try:
                data = await self._receiver.receive_some(_BYTES_MAX)
            except trio.BrokenResourceError:
                data = b""
            if not data or len(self._unread) > _BYTES_MAX:
                raise self._failure(_ENDED)
            self._unread += data
        reply, _, self._unread = self._unread.partition(b"\n")
        return reply.decode(errors="replace").strip()

    async def expect(self, word: str, wanted: str) -> None:
        """Send a command, and raise MachineError unless the reply is `wanted`."""
        reply = await self.send(word)
        if reply != wanted:
            raise self._failure(reply)

    async def check(self, leader: OldServer) -> None:
        """Check that the server runs, may be killed, and follows the leader. Call this first. Raises MachineError."""
        reply = await self.receive()
        if reply != "here":
            raise self._failure(reply)
        await self.expect("check", "able")
        if self.server.is_voter and self.server != leader:
            await self.expect(f"look {leader.peer_port:04X}", "follows")

    def _failure(self, reply: str) -> MachineError:
        unknown = (
            f"the shell there answers {reply[:80]!r}",
            "--run must pass its last argument to sh, and print nothing",
        )
        what, advice = _FAILURES.get(reply, unknown)
        if self._errors is not None and reply != "astray":
            self._errors.seek(0)
            lines = self._errors.read().decode(errors="replace").strip().splitlines()
            what += f" ({lines[-1].strip()})" if lines else ""
        return MachineError(f"{self.server}: {what}. {advice}")


@asynccontextmanager
async def open_shell(server: OldServer, run: str, script: str) -> AsyncIterator[OldMachine]:
    """Start `script` through the --run command, and close its input on exit. Raises MachineError."""
    command = shlex.split(fill_template(run, server.host, server.server_id))
    with tempfile.TemporaryFile() as errors:  # Not a pipe, because the shell must outlive this command.
        try:
            # A new session keeps Ctrl-C from reaching the shell, which only this command controls.
            process = await trio.lowlevel.open_process(
                [*command, script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True
            )
        except OSError as error:
            raise MachineError(f"{server}: {command[0]} cannot be run ({error.strerror}). Correct --run") from None
        assert process.stdin is not None and process.stdout is not None, "it was opened so"
        try:
            yield OldMachine(server, process.stdin, process.stdout, errors)
        finally:
            await trio.aclose_forcefully(process.stdin)
            await trio.aclose_forcefully(process.stdout)
            with trio.move_on_after(
                _EXIT_TIMEOUT_S
            ):  # A shell with a suspended server stays until the hold time is over.
                await process.wait()


async def check_all(old: Sequence[OldServer], leader: OldServer, run: str, place: ProcessLocator) -> list[str]:
    """Run the takeover's initial check on each machine, changing nothing. Return a line for each failure."""
    failures = []
    for server in old:
        try:
            async with open_shell(server, run, shell_line(place.at(server.host, server.server_id), 0)) as machine:
                await machine.check(leader)
        except MachineError as error:
            failures.append(str(error))
    return failures


class ShellListener:
    """Accepts connections from shells that the operator starts by hand. Each authenticates with a one-time secret."""

    def __init__(self, listeners: Sequence[trio.SocketListener], place: str) -> None:
        self._listeners = listeners
        self._place = place
        self._machines: dict[str, tuple[OldServer, str]] = {}

    def line(self, server: OldServer, script: str) -> str:
        """Return the line to run on an old machine, as a user who may stop ZooKeeper. It needs bash for /dev/tcp."""
        secret = secrets.token_hex(_SECRET_BYTES)
        self._machines[secret] = server, script
        host, _, port = self._place.rpartition(":")
        connected = f"exec 0<>/dev/tcp/{host.strip('[]')}/{port} 1>&0; echo {secret}; exec sh -c {shlex.quote(script)}"
        return f"bash -c {shlex.quote(connected)}"

    async def wait(self, stack: AsyncExitStack) -> list[OldMachine]:
        """Wait until all shells have connected, and return them."""
        machines: list[OldMachine] = []
        while self._machines:
            for stream in await self._accept():
                await stack.enter_async_context(stream)
                placeholder = OldServer(0, "somebody", 0, 0, is_voter=False)
                with trio.move_on_after(_HANDSHAKE_TIMEOUT_S):
                    caller = OldMachine(placeholder, stream, stream)
                    with suppress(MachineError):
                        known = self._machines.pop(await caller.receive(), None)
                        if known is not None:
                            caller.server = known[0]
                            machines.append(caller)
        return machines

    async def _accept(self) -> list[trio.SocketStream]:
        """Accept the next connection on any listener, or several if they arrive together."""
        streams: list[trio.SocketStream] = []

        async def accept(listener: trio.SocketListener) -> None:
            streams.append(await listener.accept())
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for listener in self._listeners:
                nursery.start_soon(accept, listener)
        return streams


@asynccontextmanager
async def listen_for_shells(place: str) -> AsyncIterator[ShellListener]:
    """Listen at HOST:PORT, which must be reachable from the old machines. Raises MachineError."""
    host, _, port = place.rpartition(":")
    try:
        listeners = await trio.open_tcp_listeners(int(port), host=host.strip("[]") or None)
    except (OSError, ValueError) as error:
        raise MachineError(f"cannot listen at {place} ({error}); give HOST:PORT of this machine") from None
    async with AsyncExitStack() as stack:
        for listener in listeners:
            await stack.enter_async_context(listener)
        yield ShellListener(listeners, place)
