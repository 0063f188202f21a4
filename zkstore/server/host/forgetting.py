"""Executes `forget` requests (`model.forget_requests`) in the background, as soon as they appear in the tree.

Such a request is a znode. It tells every server to erase a path's old versions from its history.

The work runs in a thread, and never at the same time as a checkpoint. The log records the last finished request. So a
server that stopped halfway repeats the work, and a server that was down does it when it comes back.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

import trio

from zkstore.common.alarm import Sleep
from zkstore.errors import DamageError, StorageError
from zkstore.model import forget_requests
from zkstore.model.forget_requests import FORGOTTEN, SUPER_ACL, ForgetReport, ForgetRequest
from zkstore.model.paths import join
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.replica import server_writes
from zkstore.replica.replica import Replica
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.storage.log_metadata import LastForgetRequest
from zkstore.storage.store import Store
lazy from zkstore.storage.forgetting import ForgetResult, forget

logger = logging.getLogger(__name__)

_POLL_INTERVAL_S: Final = 0.25
_RETRY_S: Final = 5.0


class ForgetWorker:
    """Executes the `forget` requests in one server's tree.

    Attributes:
        readers: callbacks that run after each request, so that history readers can drop their caches.
    """

    def __init__(
        self,
        replica: Replica,
        store: Store,
        checkpoints: Checkpoints,
        *,
        is_standalone: bool,
    ) -> None:
        self.readers: list[Callable[[], None]] = []
        self._replica = replica
        self._store = store
        self._checkpoints = checkpoints
        self._is_standalone = is_standalone
        self._last = store.log.last_forget_request
        self._next_report_s = 0.0

    async def run(self, sleep: Sleep = trio.sleep) -> None:
        """Poll for requests until cancelled."""
        while True:
            await sleep(_POLL_INTERVAL_S)
            if FORGOTTEN not in self._replica.tree.children or not self._replica.role.is_serving:
                continue
            try:
                await self._execute_next()
            except StorageError as error:
                if isinstance(error, DamageError):
                    self._store.report_damage(error)
                logger.warning("this server could not erase history as requested, and will retry. %s", error)
                await trio.sleep(_RETRY_S)
            self._report()

    async def _execute_next(self) -> None:
        """Execute the oldest pending request. Raises StorageError."""
        pending = forget_requests.find_requests(self._replica.tree, self._last.zxid)
        if not pending:
            return

        # If a request is older than the log's start, the history that it names is already purged. Only unused LMDB
        # pages remain to be wiped, so executing the newest such request covers all of them.
        old = [request for request in pending if request.zxid <= self._store.log.start.zxid]
        request = old[-1] if old else pending[0]
        done = await self._execute(request)
        if done is None:
            return

        report = ForgetReport(
            done.versions, done.was_there, tuple(done.still_there), tuple(done.copies), is_alone=self._is_standalone
        )
        last = LastForgetRequest(request.zxid, request.name, forget_requests.encode_report(report))
        await trio.to_thread.run_sync(self._store.log.set_last_forget_request, last)
        self._last = last
        self._next_report_s = 0.0
        for invalidate in self.readers:
            invalidate()

        below = " and its subtree" if request.wanted.with_subtree else ""
        logger.warning(
            "erased the history of %s%s, as requested by %s; versions: %d",
            request.wanted.path.decode(),
            below,
            request.who,
            done.versions,
        )

    async def _execute(self, request: ForgetRequest) -> ForgetResult | None:
        """Execute a request. Return None if that is not possible yet."""
        if not await self._checkpoints.write():
            return None
        done = await trio.to_thread.run_sync(self._forget, request)
        if done is None:
            server_writes.propose_noop(self._replica)  # Only a later txn shows that the request is committed.
        return done

    def _forget(self, request: ForgetRequest) -> ForgetResult | None:
        with self._checkpoints.lock:
            return forget(self._store, request, may_go_on=self._checkpoints.may_continue)

    def _report(self) -> None:
        """Write this server's report on the last request into the tree, retrying until it appears there."""
        records = self._replica.tree.records
        now_s = trio.current_time()
        path = forget_requests.path_of(self._last.name)
        report = join(path, b"%d" % self._replica.settings.server_id)
        lacks_report = bool(self._last.name) and path in records and report not in records
        if not lacks_report or now_s < self._next_report_s:
            return
        self._next_report_s = now_s + _RETRY_S
        request = CreateRequest(report, self._last.report, SUPER_ACL, CreateMode.PERSISTENT)
        server_writes.write(self._replica, Opcode.CREATE, request.encode())
