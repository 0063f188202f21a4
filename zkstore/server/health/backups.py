"""The server's part in backups: it syncs with its leader before a backup, and tracks the time of the newest one.

A backup writes its time into the data directory of one server (`storage.backup_markers`). In an ensemble, that server
copies the time to a znode, so that the other servers do not warn of a missing backup.
"""

import math
import secrets
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from zkstore.common.alarm import Alarm, Sleep
from zkstore.model.acl import READ, Acl
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.paths import LAST_BACKUP
from zkstore.model.record import data_of
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import CreateRequest, SetAclRequest, SetDataRequest
from zkstore.replica import server_writes
from zkstore.replica.connection import ClientConnection
from zkstore.replica.replica import Replica
from zkstore.server.config.config import Config
from zkstore.storage import backup_markers
from zkstore.storage.backup_markers import SyncMarker

_ACL: Final = (*SUPER_ACL, Acl(READ, "world", "anyone"))
"""The ACL of the znode that holds the time of the newest backup.

Only the super user can set this ACL, so nobody else can forge the time. Anybody may read the znode, so that tools can
still copy the whole tree.
"""

_INTERVAL_S: Final = 0.25
_RETRY_MS_MIN: Final = 1_000
_RETRY_MS_MAX: Final = 600_000
_CLOCK_SKEW_MS: Final = 600_000


class BackupTracker:
    """Tracks the backups of one server and its ensemble. `config` returns the server's current configuration."""

    def __init__(self, replica: Replica, config: Callable[[], Config]) -> None:
        self._replica = replica
        self._config = config
        self._data_dir = config().data_dir
        self._file_ms = backup_markers.read_last_backup(self._data_dir)
        self._attempt_ms = 0
        self._retry_ms = 0  # The pause before the next write to the znode; 0 until one has been tried.
        self._sync_wanted = Alarm()
        self._is_syncing = False

    def newest_ms(self) -> int | None:
        """Return the time of the newest backup of any server of the ensemble, or None if none is known."""
        return max(self._own_ms(), self._shared_ms()) or None

    async def run(self, sleep: Sleep = trio.sleep) -> None:
        """Keep the marker files and the znode up to date, until cancelled. A standalone server only reads the time."""
        must_stop_polling = threading.Event()
        async with trio.open_nursery() as nursery:
            syncs = self._config().ensemble is not None
            if syncs:
                nursery.start_soon(self._serve_syncs)
            token = trio.lowlevel.current_trio_token()
            nursery.start_soon(trio.to_thread.run_sync, self._poll_files, token, syncs, must_stop_polling)
            try:
                while syncs:
                    self._share()
                    await sleep(_INTERVAL_S)
                await trio.sleep_forever()
            finally:
                must_stop_polling.set()

    def _poll_files(self, token: trio.lowlevel.TrioToken, syncs: bool, must_stop_polling: threading.Event) -> None:
        """Poll the marker files in a thread. Waking the event loop costs far more, so do it only after a change."""
        read_stamp = None
        while not must_stop_polling.is_set():
            if syncs and backup_markers.is_sync_wanted(self._data_dir):
                token.run_sync_soon(self._sync_wanted.wake)
            if (stamp := backup_markers.last_backup_stamp(self._data_dir)) != read_stamp:
                file_ms = backup_markers.read_last_backup(self._data_dir)
                read_stamp = None if stamp and file_ms is None else stamp  # After a failed read, try again.
                if file_ms != self._file_ms:
                    token.run_sync_soon(self._on_backup, file_ms)
            must_stop_polling.wait(_INTERVAL_S)

    def _on_backup(self, file_ms: int | None) -> None:
        self._file_ms = file_ms
        self._retry_ms = 0

    @property
    def is_busy(self) -> bool:
        """Whether a sync is running, or the time of a new backup is still to be shared."""
        return self._is_syncing or (not self._retry_ms and self._has_news())

    async def _serve_syncs(self) -> None:
        """Sync with the leader whenever a command such as `zkstore backup` asks, and write the result to a file."""
        await self._write_synced(SyncMarker(secrets.token_hex(8)))  # The file shows that this server can be asked.
        while True:
            await self._sync_wanted.sleep_until(math.inf)
            self._is_syncing = True
            # A random ticket names this sync. The file gets the ticket before the sync, and the zxid after it.
            # A command can thus tell a sync that began after its request from an earlier sync.
            ticket = secrets.token_hex(8)
            await self._write_synced(SyncMarker(ticket))
            if await self._sync():
                await self._write_synced(SyncMarker(ticket, self._replica.tree.zxid))
            await trio.sleep(_INTERVAL_S)  # The command needs time to read the result.
            self._is_syncing = False

    async def _write_synced(self, marker: SyncMarker) -> None:
        with suppress(OSError):  # Without the file, the command uses the client port instead.
            await trio.to_thread.run_sync(backup_markers.write_synced, self._data_dir, marker)

    async def _sync(self) -> bool:
        """Sync with the leader, as a client's `sync` does. Return False if there is no leader.

        No session is used, because creating a session would be a write.
        """
        replica = self._replica
        role = self._replica.role
        if not role.is_serving or role.is_read_only:
            return False
        # `sync` needs a connection, so it gets a dummy that belongs to no client.
        nobody = ClientConnection(("127.0.0.1", 0), {}, lambda _: None, replica.now_ms, replica.memory, 0)
        pending = role.sync(nobody, 0, b"")  # The request goes out with the next tick, at the latest.
        if pending is None:
            return True

        done = trio.Event()
        pending.on_done = lambda _: done.set()
        while replica.role is role and not done.is_set():
            with trio.move_on_after(_INTERVAL_S):
                await done.wait()
        return done.is_set()

    def _has_news(self) -> bool:
        """Return whether this server knows of a newer backup than the znode shows, and may write that znode."""
        ensemble = self._config().ensemble
        # An observer changes nothing in Apache's ensemble.
        return ensemble is not None and not ensemble.is_apaches and self._own_ms() > self._shared_ms()

    def _share(self) -> None:
        """Write the time of this server's backup to the znode, if the znode has an older time.

        The write gets no reply, so it is repeated until the tree has the new time.
        """
        replica = self._replica
        own_ms = self._own_ms()
        if not self._has_news() or not replica.role.is_serving or replica.role.is_read_only:
            self._retry_ms = 0
            return
        if replica.now_ms < self._attempt_ms + self._retry_ms:
            return
        self._attempt_ms = replica.now_ms
        # Back off, because even a refused write adds a txn to the log.
        self._retry_ms = min(max(2 * self._retry_ms, _RETRY_MS_MIN), _RETRY_MS_MAX)

        data = b"%d" % own_ms
        if LAST_BACKUP not in replica.tree.records:
            request = CreateRequest(LAST_BACKUP, data, _ACL, CreateMode.PERSISTENT)
            server_writes.write(replica, Opcode.CREATE, request.encode())
            return
        if replica.tree.acl(LAST_BACKUP) != _ACL:
            server_writes.write(replica, Opcode.SET_ACL, SetAclRequest(LAST_BACKUP, _ACL, version=-1).encode())
        server_writes.write(replica, Opcode.SET_DATA, SetDataRequest(LAST_BACKUP, data, version=-1).encode())

    def _own_ms(self) -> int:
        return self._unless_in_future(self._file_ms or 0)

    def _shared_ms(self) -> int:
        tree = self._replica.tree
        if LAST_BACKUP in tree.records and tree.acl(LAST_BACKUP) == _ACL:
            with suppress(ValueError):  # Somebody may have edited the znode by hand.
                return self._unless_in_future(int(data_of(tree.records[LAST_BACKUP]) or b""))
        return 0

    def _unless_in_future(self, time_ms: int) -> int:
        """Return `time_ms`, or 0 if it is in the future. A wrong clock would otherwise suppress the backup warning."""
        return time_ms if 0 < time_ms <= self._replica.time_ms + _CLOCK_SKEW_MS else 0
