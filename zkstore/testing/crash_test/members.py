"""The three server processes of a crash test: starts and kills them, and reads their metrics."""

import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from zkstore.storage.directory import QUARANTINE_PREFIX
from zkstore.testing.crash_test import disk, local
from zkstore.testing.ports import free_ports

COUNT: Final = 3

_HOST: Final = "127.0.0.1"
HISTORY_BYTES_MAX: Final = 12 << 20  # This is small, so that a member that stays down soon needs a snapshot.
_POLL_S: Final = 0.02


class Metrics(NamedTuple):
    """The part of `mntr` that the test needs. The count of snapshots begins at 0 with each start."""

    is_leader: bool
    snapshots_sent: int
    history_bytes: int
    history_oldest_zxid: int


class Member:
    """One server of the ensemble, across its restarts."""

    def __init__(self, server_id: int, config_path: Path) -> None:
        (self._port,) = free_ports(1)
        self._data_dir = config_path.with_name(f"data-{server_id}")
        self.should_run = False
        self.name = f"server {server_id}"
        self.address = f"{_HOST}:{self._port}"
        arguments = [
            str(config_path),
            f"--my-id={server_id}",
            f"--data-dir={self._data_dir}",
            f"--client-port={self._port}",
            f"--history-bytes-max={HISTORY_BYTES_MAX}",
            "--four-letter-words=mntr,srvr",
        ]
        self.process = local.new_server(arguments, config_path.with_name(f"server-{server_id}.log"))

    def start(self, cause: str = local.KILL) -> None:
        """Start the server, without waiting for it. If `cause` is a failpoint, the server will crash there."""
        self.process.start(local.failpoint_for(cause))
        self.should_run = True

    def send_kill(self) -> None:
        self.should_run = False
        self.process.send(signal.SIGKILL)

    def problem(self) -> str:
        """Return what is wrong with this server although its clients may not notice, or ""."""
        # A member replaces damaged data with the leader's, after which its tree would pass every check.
        if set_aside := next(self._data_dir.glob(f"{QUARANTINE_PREFIX}*"), None):
            return f"{self.name} found its data damaged, and moved it to {set_aside}"
        code = self.process.exit_code
        if self.should_run and local.is_unplanned_exit(self.process, code):
            return f"{self.name} ended by itself, with code {code}"
        return ""

    async def metrics(self) -> Metrics:
        """Wait until the server serves clients, and return its metrics."""
        while not (values := await self._mntr()):
            await trio.sleep(_POLL_S)
        return Metrics(
            is_leader=values["zk_server_state"] == "leader",
            snapshots_sent=int(values["zk_snap_count"]),
            history_bytes=int(values["zk_history_used_bytes"]),
            history_oldest_zxid=int(values["zk_history_oldest_zxid"]),
        )

    async def _mntr(self) -> dict[str, str]:
        """Return the lines of `mntr` by name. A server that is down, or has no leader, gives none."""
        reply = b""
        with suppress(OSError, trio.BrokenResourceError):
            async with await trio.open_tcp_stream(_HOST, self._port) as stream:
                await stream.send_all(b"mntr")
                reply = b"".join([piece async for piece in stream])
        return dict(line.split("\t", 1) for line in reply.decode().splitlines() if "\t" in line)


def create(folder: Path) -> list[Member]:
    """Write the ensemble's settings into `folder`, and return its members, not yet started. Raises OSError."""
    config_path = folder / "zoo.cfg"
    server_ids = range(1, COUNT + 1)
    lines = []
    for server_id in server_ids:
        quorum_port, election_port = free_ports(2)
        lines.append(f"server.{server_id}={_HOST}:{quorum_port}:{election_port}\n")
    config_path.write_text("".join(lines))
    return [Member(server_id, config_path) for server_id in server_ids]


async def kill(members: Sequence[Member]) -> None:
    """Kill these servers at the same moment, and wait until they are gone, even if cancelled. Raises OSError."""
    for member in members:
        member.send_kill()
    with trio.CancelScope(shield=True):
        for member in members:
            await disk.unless_it_hangs(member.process.wait, "a killed server")
