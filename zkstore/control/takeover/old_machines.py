"""Connections to the old servers' machines. On each, a shell runs the control script from `remote_script`."""

import secrets
import shlex
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import IO, Final, NamedTuple

import trio

from zkstore.control.takeover.old_settings import OldFiles
from zkstore.control.takeover.remote_script import ProcessLocator, control_script, fill_template
from zkstore.errors import ZkStoreError

_BYTES_MAX: Final = 1 << 20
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
    "several": ("several processes are found there", "Name one with --service, --container or --pid-file"),
    "managed": ("systemd would start that process again", "Name its unit with --service"),
    "deaf": (
        "the process found there is not the leader",
        "Check --service, --container or --pid-file. After an election, just try again",
    ),
    "astray": ("it does not follow the leader", "Try again once it does"),
    "forbidden": ("the user there may not stop ZooKeeper", "Let --run log in as root, or end it with sudo"),
    "unfenced": ("the automatic restart cannot be switched off", "Let --run log in as root, or end it with sudo"),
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
    has_client_address: bool = False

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
        except trio.BrokenResourceError, trio.ClosedResourceError:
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
        """Check that the server runs, may be killed, and leads or follows as expected. Raises MachineError.

        Call this before sending any other command.
        """
        reply = await self.receive()
        if reply != "here":
            raise self._failure(reply)
        await self.expect("check", "able")
        # The script searches /proc/net/tcp, which shows ports as four hex digits.
        if self.server == leader:
            await self.expect(f"leads {leader.peer_port:04X}", "listens")
        elif self.server.is_voter:
            await self.expect(f"look {leader.peer_port:04X}", "follows")

    async def read_files(self) -> OldFiles:
        """Return the server's Java options and files. Raises MachineError."""
        texts = []
        for name in OldFiles._fields:
            reply = await self.send(f"show {name}")
            try:
                texts.append(bytes.fromhex(reply).decode(errors="replace"))
            except ValueError:
                raise self._failure(reply) from None
        return OldFiles(*texts)

    def _failure(self, reply: str) -> MachineError:
        unknown = (
            f"the shell there answers {reply[:80]!r}",
            "--run must run its last argument, pass its input on, and print nothing",
        )
        what, advice = _FAILURES.get(reply, unknown)
        if self._errors is not None and reply != "astray":
            self._errors.seek(0)
            lines = self._errors.read().decode(errors="replace").strip().splitlines()
            if lines:
                what += f" ({lines[-1].strip()})"
        return MachineError(f"{self.server}: {what}. {advice}")


@asynccontextmanager
async def open_shell(server: OldServer, run: str, script: str) -> AsyncIterator[OldMachine]:
    """Start `script` through the --run command, and close its input on exit. Raises MachineError."""
    command = shlex.split(fill_template(run, server.host, server.server_id))
    with tempfile.TemporaryFile() as errors:  # Not a pipe, because the shell must outlive this command.
        try:
            # A new session keeps Ctrl-C from reaching the shell, which only this command controls.
            process = await trio.lowlevel.open_process(
                [*command, "sh"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True
            )
        except OSError as error:
            raise MachineError(f"{server}: {command[0]} cannot be run ({error.strerror}). Correct --run") from None
        assert process.stdin is not None and process.stdout is not None, "both were opened as pipes"
        try:
            # The script goes through stdin. As an argument, it would need different quoting for ssh, sudo and sh.
            # The braces make the shell read the whole script before the script reads its commands from the same input.
            with suppress(trio.BrokenResourceError):  # The first reply shows what has gone wrong.
                await process.stdin.send_all(f"{{ {script}exit\n}}\n".encode())
            yield OldMachine(server, process.stdin, process.stdout, errors)
        finally:
            await trio.aclose_forcefully(process.stdin)
            await trio.aclose_forcefully(process.stdout)
            # Do not wait long: if its server is still suspended, the shell keeps running until it is time to resume it.
            with trio.move_on_after(_EXIT_TIMEOUT_S):
                await process.wait()


class MachineAccess(NamedTuple):
    """How to reach the old servers: start a shell with `run`, or wait at `listen` for the operator's shells."""

    run: str | None
    listen: str | None
    locator: ProcessLocator


@asynccontextmanager
async def open_all(
    old: Sequence[OldServer], access: MachineAccess, hold_ms: int, say: Callable[[str], None]
) -> AsyncIterator[list[OldMachine]]:
    """Open a shell on each old machine. Without `access.run` or `access.listen`, open none. Raises MachineError."""
    scripts = {
        each: control_script(access.locator.at(each.host, each.server_id), hold_ms, shows_secrets=bool(access.run))
        for each in old
    }
    machines = []
    async with AsyncExitStack() as stack:
        if access.run is not None:
            for server, script in scripts.items():
                machines.append(await stack.enter_async_context(open_shell(server, access.run, script)))
        elif access.listen is not None:
            listener = await stack.enter_async_context(listen_for_shells(access.listen))
            for server, script in scripts.items():
                say(f"--- on the machine of {server}, as root:\n{listener.line(server, script)}")
            say("--- waiting until all of these lines have been run")
            machines = await listener.wait(stack)
        yield machines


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
                # Which server has connected is known only from its first line, the secret.
                placeholder = OldServer(server_id=0, host="somebody", peer_port=0, election_port=0, is_voter=False)
                with trio.move_on_after(_HANDSHAKE_TIMEOUT_S):
                    caller = OldMachine(placeholder, stream, stream)
                    with suppress(MachineError):
                        known = self._machines.pop(await caller.receive(), None)
                        if known is not None:
                            caller.server, _ = known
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
