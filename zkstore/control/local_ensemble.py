"""`zkstore serve --ensemble N`: runs a whole ensemble on one machine for experiments, with one process per server.

    DIR/1.cfg            the configuration of server 1, whose data is in DIR/1; and so on
    DIR/ensemble.secret  the secret with which the servers authenticate each other; only the owner can read it

The first start writes these files. Later starts read them, because the servers' addresses are part of the ensemble's
committed membership. An edit of those addresses therefore concerns all servers.

A server that exits is not restarted, so that you can see how the ensemble behaves without it.
"""

import json
import logging
import os
import secrets
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import trio

from zkstore.common import child_python, file_status, system
from zkstore.consensus import membership
from zkstore.consensus.membership import ServerLine
from zkstore.errors import ConfigError, StorageError
from zkstore.server.access import owner_token
from zkstore.server.config import server_lines, settings, sources
from zkstore.server.config.myid import MY_ID_FILE
from zkstore.server.config.sources import PREFIX
from zkstore.server.process import UNTIL_STDIN_ENDS
from zkstore.storage.durable_files import make_directory, replace_file
from zkstore.version import VERSION

logger = logging.getLogger(__name__)
logger.setLevel(logging.DEBUG)  # The servers have already filtered their lines by log level.

CLIENT_PORT: Final = 2181

DIRECTORY: Final = "local-ensemble"
_PEER_PORT: Final = 2888
_ELECTION_PORT: Final = 3888
_ADMIN_PORT: Final = 8080
_FIRST_UNPRIVILEGED: Final = 1024
_PORTS_END: Final = 1 << 16
_PURPOSES: Final = ("clients", "replication", "election", "HTTP")
_ADMIN_SETTING: Final = "admin.serverPort"
_HOST: Final = "127.0.0.1"
_STOP_TIMEOUT_S: Final = 20.0
_LINE_BYTES_MAX: Final = 1 << 20

PER_SERVER_SETTINGS: Final = frozenset(
    {
        "my_id",
        "admin_port",
        "data_log_dir",
        "secure_client_port",
        "dynamic_config_file",
        "standalone_enabled",
        "peer_type",
    }
)
"""The settings that apply to a single server, and so cannot be given for the whole ensemble."""

_CONTAINER_VARIABLES: Final = (
    "ZOO_",
    "ZOOKEEPER_SERVER_ID",
    "ZOOKEEPER_DATA_",
    "ZOOKEEPER_CLIENT_PORT",
    "ZOOKEEPER_SECURE_CLIENT_PORT",
)
_NOT_INHERITED: Final = (
    *_CONTAINER_VARIABLES,
    *(PREFIX + setting.upper() for setting in PER_SERVER_SETTINGS | {"data_dir", "client_port"}),
    "NOTIFY_SOCKET",
)

_SECRET_FILE: Final = "ensemble.secret"
_SECRET_VARIABLES: Final = f"{PREFIX}ENSEMBLE_SECRET"  # a prefix of variable names
_SECRET_BYTES: Final = 32


class LocalServer(NamedTuple):
    """One server of the local ensemble: its data directory and its entry in the membership."""

    directory: Path
    member: ServerLine

    @property
    def config_path(self) -> Path:
        """The server's configuration file."""
        return _config_path(self.directory.parent, self.member.server_id)

    @property
    def client_address(self) -> str:
        """The address for clients."""
        return str(self.member.client)


# --- the files ------------------------------------------------------------------------------------


def prepare(directory: Path, count: int, first_port: int, claims: ExitStack) -> list[LocalServer]:
    """Return the servers configured in `directory`, first creating `count` of them if there are none.

    New servers get client ports from `first_port` upwards. No other local ensemble can take their ports until `claims`
    is closed.

    Raises:
        ConfigError: the directory has a different number of servers, has invalid files, or cannot be used.
    """
    try:
        if not file_status.exists(_config_path(directory, 1)):
            _write(directory, count, first_port, claims)
        else:
            logger.info("this ensemble keeps the ports of its first start; they are in %s", directory / "*.cfg")
        servers = _read(directory)
    except OSError as error:
        raise ConfigError(f"{error.filename}: {error.strerror}; choose another --data-dir") from None
    except StorageError as error:
        raise ConfigError(f"{error.problem}; choose another --data-dir") from None
    if len(servers) != count:
        raise ConfigError(
            f"{directory} holds an ensemble of {len(servers)}; give --ensemble {len(servers)}, or another --data-dir"
        )
    return servers


def _read(directory: Path) -> list[LocalServer]:
    path = _config_path(directory, 1)
    given = sources.from_file(path)
    named = server_lines.dynamic_config_setting(given)  # With reconfig enabled, the members are in a dynamic file.
    if named is not None:
        given = sources.from_file(Path(named.value))
    lines = [(one.label, f"{one.key}={one.value}") for one in given if one.key.startswith("server.")]
    members = membership.parse_labelled(lines, str(path)).members
    for member in members:
        if member.client is None:
            raise ConfigError(f"{path}: server.{member.server_id} names no address for clients; add ;{_HOST}:PORT")
    return [LocalServer(directory / str(member.server_id), member) for member in members]


def _write(directory: Path, count: int, first_port: int, claims: ExitStack) -> None:
    preferred_ranges = [range(first, first + count) for first in (first_port, _PEER_PORT, _ELECTION_PORT, _ADMIN_PORT)]
    clients, peers, elections, admins = runs = free_ports(preferred_ranges, claims)
    lines = [
        f"server.{number}={_HOST}:{peer}:{election};{_HOST}:{client}"
        for number, (client, peer, election) in enumerate(zip(clients, peers, elections, strict=True), 1)
    ]

    for number in range(count, 0, -1):  # Write 1.cfg last: its presence marks the setup as complete.
        own = directory.absolute() / str(number)
        make_directory(own, parent_mode=0o777)
        replace_file(own / MY_ID_FILE, f"{number}\n".encode(), is_private=False)
        secret = f"zkstore.ensembleSecretFile={_escaped(_write_secret(directory.absolute()))}"
        admin = f"{_ADMIN_SETTING}={admins[number - 1]}"
        my_id = f"{settings.BY_NAME['my_id'].key}={number}"  # The file `myid` is gone when the disk is replaced.
        metrics = f"metricsProvider.httpHost={_HOST}"  # In a zoo.cfg, its default is every interface.
        config_lines = [f"dataDir={_escaped(own)}", my_id, "4lw.commands.whitelist=*", admin, metrics, secret, *lines]
        config = "".join(f"{line}\n" for line in config_lines)
        replace_file(_config_path(directory, number), config.encode(), is_private=False)
    choices = ", ".join(map(_describe_ports, _PURPOSES, preferred_ranges, runs, strict=False))
    logger.info("ports: %s. Later starts use the same ones, from %s", choices, directory / "*.cfg")


def _write_secret(directory: Path) -> Path:
    """Create the secret file, unless an interrupted first start has already left one."""
    path = directory / _SECRET_FILE
    if not file_status.exists(path):
        replace_file(path, f"{secrets.token_hex(_SECRET_BYTES)}\n".encode())
    return path


def _config_path(directory: Path, number: int) -> Path:
    return directory / f"{number}.cfg"


def _escaped(path: Path) -> str:
    """Double the backslashes, because a zoo.cfg uses them for escapes."""
    return str(path).replace("\\", "\\\\")


def free_ports(preferred_ranges: Sequence[range], claims: ExitStack) -> list[list[int]]:
    """For each range, claim the first run of equally many free, consecutive ports at or above its start."""
    return [_next_run(preferred, claims) for preferred in preferred_ranges]


def _next_run(preferred: range, claims: ExitStack) -> list[int]:
    # If no run is found up to the last port, wrap around to 1024, the first unprivileged port.
    for first in chain(
        range(preferred.start, _PORTS_END - len(preferred) + 1), range(_FIRST_UNPRIVILEGED, preferred.start)
    ):
        if ports := _claimed(range(first, first + len(preferred)), claims):
            return ports
    raise ConfigError(
        f"cannot listen on {len(preferred)} ports in a row at {_HOST}; check that the loopback interface is up"
    )


def _describe_ports(purpose: str, preferred: range, ports: Sequence[int]) -> str:
    """Describe the ports chosen for one purpose, and why they differ from the usual ones."""
    text = f"{purpose} {ports[0]}" + (f"-{ports[-1]}" if len(ports) > 1 else "")
    if ports[0] == preferred.start:
        return text
    with ExitStack() as claims:
        taken = [str(port) for port in preferred if port not in ports and not _claimed([port], claims)]
    return f"{text} ({', '.join(taken or [str(preferred.start)])} {'are' if len(taken) > 1 else 'is'} not free)"


def _claimed(ports: Iterable[int], claims: ExitStack) -> list[int]:
    """Claim all of the ports and return them, or return an empty list if one is taken.

    The servers bind the ports a little later. Until then, `system.claim` keeps other local ensembles from taking them.
    """
    claimed = []
    with ExitStack() as trying:
        for port in ports:
            if (release := system.claim(f"zkstore port {port}")) is None:
                return []
            trying.callback(release)
            try:
                with socket.socket() as listening:
                    listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    listening.bind((_HOST, port))
            except OSError, OverflowError:
                return []
            claimed.append(port)
        claims.enter_context(trying.pop_all())
    return claimed


# --- the processes --------------------------------------------------------------------------------


def inherited_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for the servers, without the variables that apply to a single server."""
    return {name: value for name, value in environ.items() if not name.startswith(_NOT_INHERITED)}


class LocalEnsemble:
    """Starts and stops the server processes of a local ensemble, and relays their logs."""

    def __init__(
        self, servers: Sequence[LocalServer], flags: Mapping[str, str], announce: Callable[[str], None]
    ) -> None:
        self._servers = servers
        self._flags: list[str] = []
        self._environ = inherited_environment(os.environ)
        self._share_secret(servers[0].directory.parent)
        for name, value in flags.items():
            if settings.BY_NAME[name].secret:  # Every user of the machine can read command lines.
                self._environ[f"{PREFIX}{name.upper()}"] = value
            else:
                self._flags.append(f"--{name.replace('_', '-')}={value}")
        self._announce = announce
        self._processes: dict[int, trio.Process] = {}
        self._serving: set[int] = set()
        self._is_stopping = False
        # Unless a log level is given, routine log lines are left out until all servers are ready or one of them exits.
        self._is_brief = "log_level" not in flags and f"{PREFIX}LOG_LEVEL" not in os.environ

    def _share_secret(self, directory: Path) -> None:
        """Give the servers the secret file in `directory`, which works even if the directory has been moved."""
        path = directory / _SECRET_FILE
        given = [name for name in self._environ if name.startswith(_SECRET_VARIABLES)]
        if file_status.exists(path):
            self._flags.append(f"--ensemble-secret-file={path}")
            for name in given:
                logger.warning("%s is ignored: this ensemble has a secret of its own, in %s", name, path)
                del self._environ[name]
        elif not given:
            logger.warning(
                "the servers of this ensemble have no secret, so any user of this machine can read and write "
                "everything through their replication ports. To close these, stop the ensemble, write the output of "
                "`openssl rand -hex 32` into %s, make that file readable for you only, and start again",
                path.absolute(),
            )

    async def run(self) -> int:
        """Run until a signal arrives or all servers have exited. Return 0 only after a requested, clean shutdown."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._handle_signals, nursery.cancel_scope)
            async with trio.open_nursery() as watching:
                for server in self._servers:
                    await self._start(server, watching)
            nursery.cancel_scope.cancel()
        if failed := [str(number) for number, process in self._processes.items() if process.returncode]:
            logger.warning("the exit code is 1, because server %s did not stop cleanly", " and server ".join(failed))
        return 0 if self._is_stopping and not failed else 1

    async def _start(self, server: LocalServer, watching: trio.Nursery) -> None:
        arguments = [str(server.config_path), f"--data-dir={server.directory}", *self._flags]
        arguments.append(f"--my-id={server.member.server_id}")
        if _ADMIN_SETTING not in server.config_path.read_text(encoding="utf-8"):  # Older files name no HTTP port.
            arguments.append("--admin-port=0")
        command = [sys.executable, "-m", "zkstore", "serve", *arguments, UNTIL_STDIN_ENDS]
        process = await trio.lowlevel.open_process(
            command,
            stdin=subprocess.PIPE,  # The server exits when this pipe closes, even if this process is killed.
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=child_python.environment(self._environ),
            start_new_session=True,  # Ctrl-C must reach only this process, which stops the servers one by one.
        )
        self._processes[server.member.server_id] = process
        watching.start_soon(self._watch, server, process, arguments)

    async def _watch(self, server: LocalServer, process: trio.Process, arguments: list[str]) -> None:
        """Relay one server's output until it exits."""
        assert process.stdout is not None
        assert process.stderr is not None
        number = server.member.server_id
        async with trio.open_nursery() as reading:
            reading.start_soon(_each_line, process.stdout, lambda line: self._on_ready(number, line))
            reading.start_soon(
                _each_line,
                process.stderr,
                lambda line: relay_log_line(number, line, self._is_stopping, is_brief=self._is_brief),
            )
        code = await process.wait()
        self._serving.discard(number)
        if not self._is_stopping:
            self._is_brief = False
            level = logging.ERROR if code else logging.WARNING
            how = f"with exit code {code}" if code >= 0 else f"by {signal.Signals(-code).name}"
            again = f"`zkstore serve {shlex.join(arguments)}` starts it again"
            # Secrets from flags were passed in variables, so the command to paste lacks them.
            if hidden := [name for name, value in self._environ.items() if os.environ.get(name) != value]:
                again += f", once you have set {' and '.join(hidden)} to what you gave as a flag"
            logger.log(level, "server %d has ended %s; %s", number, how, again)

    def _on_ready(self, number: int, line: str) -> None:
        """Handle the line that a server prints when it is ready for clients."""
        if not self._is_brief:
            logger.info("server %d: %s", number, line)
        self._serving.add(number)
        if len(self._serving) == len(self._servers):
            self._is_brief = False
            addresses = ",".join(server.client_address for server in self._servers)
            where = self._servers[0].directory.parent.absolute()
            _, _, who_can_connect = line.rpartition(f"{os.sep}{number}; ")  # It follows the server's data directory.
            self._announce(
                f"zkstore {VERSION} serves clients at {addresses}, an ensemble of {len(self._servers)} with its data"
                f" in {where}; {who_can_connect}\n\n{self._table()}\n\n"
                f"to check the servers: zkstore status {addresses}\n"
                f"to read and write:    zkstore shell --server {addresses}\n"
                f"to open the web UI:   zkstore link --data-dir {shlex.quote(str(self._servers[0].directory))}"
            )

    def _table(self) -> str:
        """List the servers. Links include their tokens only on a terminal, and not in a container, which may log it."""
        shows_token = sys.stdout.isatty() and not owner_token.is_in_container()
        rows: list[tuple[object, ...]] = [("ID", "PID", "CLIENTS", "WEB UI")]
        for server in self._servers:
            number = server.member.server_id
            link = "-"
            with suppress(OSError):
                link = owner_token.read(server.directory / owner_token.LINK_FILE)
            link = link if shows_token else link.partition("?")[0]
            rows.append((number, self._processes[number].pid, server.client_address, link))
        return "\n".join("{:<2}  {:<7}  {:<15}  {}".format(*row) for row in rows)

    async def _handle_signals(self, everything: trio.CancelScope) -> None:
        """Shut the servers down one by one on the first signal, and kill them on the second."""
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                async for _ in signals:
                    if self._is_stopping:
                        self._kill()
                        continue
                    self._is_stopping = True
                    logger.info("shutting down the servers; a second signal kills them")
                    nursery.start_soon(self._stop)
        everything.cancel()

    async def _stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
            with trio.move_on_after(_STOP_TIMEOUT_S) as limit:
                await process.wait()
            if limit.cancelled_caught:
                self._kill()

    def _kill(self) -> None:
        for process in self._processes.values():
            process.kill()


async def _each_line(stream: trio.abc.ReceiveStream, take: Callable[[str], None]) -> None:
    rest = b""
    async for chunk in stream:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            take(line.decode("utf-8", "replace"))
        if len(rest) > _LINE_BYTES_MAX:
            take(rest.decode("utf-8", "replace"))
            rest = b""
    if rest:
        take(rest.decode("utf-8", "replace"))


def relay_log_line(number: int, line: str, is_stopping: bool = False, *, is_brief: bool = False) -> None:
    """Log one line of a server's JSON log in this process, prefixed with the server's id.

    With `is_brief`, as during the start, only warnings and events such as an election are logged.
    """
    try:
        record = json.loads(line)
        level = logging.getLevelNamesMapping()[record.pop("level").upper()]
        message = record.pop("message")
    except ValueError, KeyError, AttributeError, TypeError:
        logger.warning("server %d: %s", number, line)  # The line is not JSON; it may be part of a traceback.
        return
    if is_stopping and level == logging.WARNING:
        level = logging.INFO  # Lost connections and leaders are expected during shutdown.
    if is_brief and level == logging.INFO and "event" not in record:
        return
    for known in ("time", "logger", "event"):
        record.pop(known, None)
    fields = "".join(f" {name}={value}" for name, value in record.items())
    logger.log(level, "server %d: %s%s", number, message, fields)
