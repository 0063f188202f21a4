"""`zkstore serve --ensemble N`: a whole ensemble on one machine, to try things; each server is a process of its own.

    DIR/1.cfg            the configuration of server 1; DIR/1 has its data; and so on
    DIR/ensemble.secret  what the servers prove themselves to each other by, for the owner's eyes only

The files are written by the first start. Later ones read them, because the servers' addresses are part of what an
ensemble has agreed on; an edit applies to all servers. A server that ends is not restarted, so that you can see what
the ensemble does without it.
"""

from __future__ import annotations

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

from zkstore import system
from zkstore.configuration import server_lines, settings, sources
from zkstore.configuration.ensemble_config import MY_ID_FILE
from zkstore.configuration.sources import PREFIX
from zkstore.errors import ConfigError
from zkstore.server.process import UNTIL_STDIN_ENDS
from zkstore.version import VERSION
from zkstore.zab import membership
from zkstore.zab.membership import Member

logger = logging.getLogger(__name__)
logger.setLevel(logging.DEBUG)  # The servers have filtered their lines by the log level already.

CLIENT_PORT: Final = 2181

_PEER_PORT: Final = 2888
_ELECTION_PORT: Final = 3888
_ADMIN_PORT: Final = 8080
_FIRST_UNPRIVILEGED: Final = 1024
_PORTS_END: Final = 1 << 16
_PURPOSES: Final = ("clients", "replication", "election", "HTTP")
_ADMIN_SETTING: Final = "admin.serverPort"
_HOST: Final = "127.0.0.1"
_STOP_S: Final = 20.0
_LINE_BYTES_MAX: Final = 1 << 20

OF_ONE_SERVER: Final = frozenset(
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
"""The settings that make no sense for an ensemble as a whole."""

_OF_IMAGES: Final = (
    "ZOO_",
    "ZOOKEEPER_SERVER_ID",
    "ZOOKEEPER_DATA_",
    "ZOOKEEPER_CLIENT_PORT",
    "ZOOKEEPER_SECURE_CLIENT_PORT",
)
_NOT_INHERITED: Final = (
    *_OF_IMAGES,
    *(PREFIX + setting.upper() for setting in OF_ONE_SERVER | {"data_dir", "client_port"}),
    "NOTIFY_SOCKET",
)

_SECRET_FILE: Final = "ensemble.secret"
_SECRET_VARIABLES: Final = f"{PREFIX}ENSEMBLE_SECRET"  # and what begins so
_SECRET_BYTES: Final = 32


class LocalServer(NamedTuple):
    """One server's directory and the member it is."""

    directory: Path
    member: Member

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
    """The servers below `directory`: those that are there, or `count` new ones on ports from `first_port` upwards.

    No other ensemble on this machine gets these ports while `claims` lives.

    Raises:
        ConfigError: another number of servers is there, or files that make no sense, or the directory cannot be used.
    """
    try:
        if not _config_path(directory, 1).exists():
            _write(directory, count, first_port, claims)
        else:
            logger.info("this ensemble keeps the ports of its first start; they are in %s", directory / "*.cfg")
        servers = _read(directory)
    except OSError as error:
        raise ConfigError(f"{error.filename}: {error.strerror}; choose another --data-dir") from None
    if len(servers) != count:
        raise ConfigError(
            f"{directory} holds an ensemble of {len(servers)}; give --ensemble {len(servers)}, or another --data-dir"
        )
    return servers


def _read(directory: Path) -> list[LocalServer]:
    path = _config_path(directory, 1)
    given = sources.from_file(path)
    named = server_lines.named_file(given)  # once clients may change the members
    if named is not None:
        given = sources.from_file(Path(named.value))
    lines = [(one.label, f"{one.key}={one.value}") for one in given if one.key.startswith("server.")]
    members = membership.parse_labelled(lines, str(path)).members
    for member in members:
        if member.client is None:
            raise ConfigError(f"{path}: server.{member.server_id} names no address for clients; add ;{_HOST}:PORT")
    return [LocalServer(directory / str(member.server_id), member) for member in members]


def _write(directory: Path, count: int, first_port: int, claims: ExitStack) -> None:
    wishes = [range(first, first + count) for first in (first_port, _PEER_PORT, _ELECTION_PORT, _ADMIN_PORT)]
    clients, peers, elections, admins = runs = free_ports(wishes, claims)
    lines = [
        f"server.{number}={_HOST}:{peer}:{election};{_HOST}:{client}"
        for number, (client, peer, election) in enumerate(zip(clients, peers, elections, strict=True), 1)
    ]
    for number in range(count, 0, -1):  # The first server's file, which is looked for, comes last.
        own = directory.absolute() / str(number)
        own.mkdir(mode=0o700, parents=True, exist_ok=True)
        (own / MY_ID_FILE).write_text(f"{number}\n", encoding="utf-8")
        secret = f"zkstore.ensembleSecretFile={_escaped(_write_secret(directory.absolute()))}"
        admin = f"{_ADMIN_SETTING}={admins[number - 1]}"
        config_lines = [f"dataDir={_escaped(own)}", "4lw.commands.whitelist=*", admin, secret, *lines]
        _config_path(directory, number).write_text("\n".join(config_lines) + "\n", encoding="utf-8")
    choices = ", ".join(map(_choice, _PURPOSES, wishes, runs))
    logger.info("ports: %s. Later starts use the same ones, from %s", choices, directory / "*.cfg")


def _write_secret(directory: Path) -> Path:
    """One that is there already stays: the first start may have been interrupted."""
    path = directory / _SECRET_FILE
    with suppress(FileExistsError), open(path, "x", encoding="utf-8", opener=_for_the_owner) as file:
        file.write(f"{secrets.token_hex(_SECRET_BYTES)}\n")
    return path


def _for_the_owner(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _config_path(directory: Path, number: int) -> Path:
    return directory / f"{number}.cfg"


def _escaped(path: Path) -> str:
    return str(path).replace("\\", "\\\\")


def free_ports(wishes: Sequence[range], claims: ExitStack) -> list[list[int]]:
    """For each range, the first run of as many ports that are neither in use nor claimed, from its start upwards."""
    return [_next_run(wish, claims) for wish in wishes]


def _next_run(wish: range, claims: ExitStack) -> list[int]:
    # Without a right to the ports below 1024, or at the end of all ports, the search goes on above 1024.
    for first in chain(range(wish.start, _PORTS_END - len(wish) + 1), range(_FIRST_UNPRIVILEGED, wish.start)):
        if ports := _claimed(range(first, first + len(wish)), claims):
            return ports
    raise ConfigError(
        f"cannot listen on {len(wish)} ports in a row at {_HOST}; check that the loopback interface is up"
    )


def _choice(purpose: str, wish: range, ports: Sequence[int]) -> str:
    """The ports that were taken for one purpose, and why they are not the usual ones."""
    text = f"{purpose} {ports[0]}" + (f"-{ports[-1]}" if len(ports) > 1 else "")
    if ports[0] == wish.start:
        return text
    with ExitStack() as claims:
        taken = [str(port) for port in wish if port not in ports and not _claimed([port], claims)]
    return f"{text} ({', '.join(taken or [str(wish.start)])} {'are' if len(taken) > 1 else 'is'} not free)"


def _claimed(ports: Iterable[int], claims: ExitStack) -> list[int]:
    """The ports, empty if one is taken.

    Their servers listen a moment later. Until then each belongs to the process that has claimed its name.
    """
    claimed = []
    with ExitStack() as trying:
        for port in ports:
            if (give_back := system.claim(f"zkstore port {port}")) is None:
                return []
            trying.callback(give_back)
            try:
                with socket.socket() as listening:
                    listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    listening.bind((_HOST, port))
            except (OSError, OverflowError):
                return []
            claimed.append(port)
        claims.enter_context(trying.pop_all())
    return claimed


# --- the processes --------------------------------------------------------------------------------


def inherited(environ: Mapping[str, str]) -> dict[str, str]:
    """The variables that each server gets: all but those that are for one server alone."""
    return {name: value for name, value in environ.items() if not name.startswith(_NOT_INHERITED)}


class LocalEnsemble:
    """The processes of one ensemble. `run` returns the exit code: 0 if all stopped in order when asked to."""

    def __init__(
        self, servers: Sequence[LocalServer], flags: Mapping[str, str], announce: Callable[[str], None]
    ) -> None:
        self._servers = servers
        self._flags: list[str] = []
        self._environ = inherited(os.environ)
        self._share_secret(servers[0].directory.parent)
        for name, value in flags.items():
            if settings.BY_NAME[name].secret:  # All users of a machine can read command lines.
                self._environ[f"{PREFIX}{name.upper()}"] = value
            else:
                self._flags.append(f"--{name.replace('_', '-')}={value}")
        self._announce = announce
        self._processes: dict[int, trio.Process] = {}
        self._serving: set[int] = set()
        self._is_stopping = False

    def _share_secret(self, directory: Path) -> None:
        """The ensemble's own one, wherever the directory was moved to."""
        path = directory / _SECRET_FILE
        given = [name for name in self._environ if name.startswith(_SECRET_VARIABLES)]
        if path.exists():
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
        """Until a signal, or until no server is left."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._obey, nursery.cancel_scope)
            async with trio.open_nursery() as watching:
                for server in self._servers:
                    await self._start(server, watching)
            nursery.cancel_scope.cancel()
        in_order = self._is_stopping and all(process.returncode == 0 for process in self._processes.values())
        return 0 if in_order else 1

    async def _start(self, server: LocalServer, watching: trio.Nursery) -> None:
        arguments = [str(server.config_path), f"--data-dir={server.directory}", UNTIL_STDIN_ENDS, *self._flags]
        if _ADMIN_SETTING not in server.config_path.read_text(encoding="utf-8"):  # written before there was this port
            arguments.append("--admin-port=0")
        command = [sys.executable, "-m", "zkstore", "serve", *arguments]
        process = await trio.lowlevel.open_process(
            command,
            stdin=subprocess.PIPE,  # It ends with this process, even if that is killed.
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=self._environ,
            start_new_session=True,  # Ctrl-C is for this process, which stops them one by one.
        )
        self._processes[server.member.server_id] = process
        watching.start_soon(self._watch, server, process)

    async def _watch(self, server: LocalServer, process: trio.Process) -> None:
        """Pass on what one server says, until it ends."""
        assert process.stdout is not None
        assert process.stderr is not None
        number = server.member.server_id
        async with trio.open_nursery() as reading:
            reading.start_soon(_each_line, process.stdout, lambda line: self._note_ready(number, line))
            reading.start_soon(_each_line, process.stderr, lambda line: pass_on(number, line, self._is_stopping))
        code = await process.wait()
        self._serving.discard(number)
        if not self._is_stopping:
            level = logging.ERROR if code else logging.WARNING
            how = f"with exit code {code}" if code >= 0 else f"by {signal.Signals(-code).name}"
            again = f"`zkstore serve {shlex.quote(str(server.config_path))}` starts it again"
            logger.log(level, "server %d has ended %s; %s", number, how, again)

    def _note_ready(self, number: int, line: str) -> None:
        """The line of a server that clients may come to."""
        logger.info("server %d: %s", number, line)
        self._serving.add(number)
        if len(self._serving) == len(self._servers):
            addresses = ",".join(server.client_address for server in self._servers)
            where = self._servers[0].directory.parent.absolute()
            self._announce(
                f"zkstore {VERSION} serves clients at {addresses}, an ensemble of {len(self._servers)} with its data"
                f" in {where}"
            )
            logger.info("to check the servers: zkstore status %s", addresses)
            logger.info("to read and write:    zkstore shell --server %s", addresses)
            logger.info(
                "to open the page:     zkstore link --data-dir %s", shlex.quote(str(self._servers[0].directory))
            )

    async def _obey(self, everything: trio.CancelScope) -> None:
        """The first signal stops the servers in order, one after the other; the second one ends them at once."""
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                async for _ in signals:
                    if self._is_stopping:
                        self._kill()
                        continue
                    self._is_stopping = True
                    logger.info("stopping the servers in order; a second signal stops them at once")
                    nursery.start_soon(self._stop)
        everything.cancel()

    async def _stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
            with trio.move_on_after(_STOP_S) as limit:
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


def pass_on(number: int, line: str, is_stopping: bool = False) -> None:
    """One line of a server's log into this process's own, with the server's number before it."""
    try:
        record = json.loads(line)
        level = logging.getLevelNamesMapping()[record.pop("level").upper()]
        message = record.pop("message")
    except (ValueError, KeyError, AttributeError, TypeError):
        logger.warning("server %d: %s", number, line)  # A traceback of Python's, for example.
        return
    if is_stopping and level == logging.WARNING:
        level = logging.INFO  # Links break and leaders go, as they must while the ensemble stops.
    for known in ("time", "logger"):
        record.pop(known, None)
    facts = "".join(f" {name}={value}" for name, value in record.items())
    logger.log(level, "server %d: %s%s", number, message, facts)
