"""Recovers a server, and attaches what lies outside its core: history, Apache's protocol and the takeover.

`Service` imports none of these. Each is imported here when a setting or a request first needs it (see
`runtime.late_imports`). The HTTP ports and the web UI are attached by a higher layer, `admin.side_services`.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import secrets
import sys
import time
from collections.abc import AsyncIterator
from functools import cache, partial
from typing import Final

import trio

from zkstore import native
from zkstore.common import system
from zkstore.errors import DiskFullError, InvariantError
from zkstore.server.access import authentication
from zkstore.server.access.authentication import Authentication
from zkstore.server.config.config import Config
from zkstore.server.events import Events
from zkstore.server.host import boot, crash_dump
from zkstore.server.runtime import descriptors, memory
from zkstore.server.service import Service
from zkstore.storage import history_archive
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store
lazy from zkstore.installation import rebuild_advice
lazy from zkstore.server.apache_service import ApacheService, check_start, check_start_after_reset
lazy from zkstore.server.history.mirror_catch_up import MirrorCatchUp
lazy from zkstore.server.history.service import HistoryService

logger = logging.getLogger(__name__)

# A thread that has finished a commit must not wait for the GIL for 5 ms, Python's default. That would severely limit
# the write throughput.
_SWITCH_INTERVAL_S: Final = 0.0005

# All clients wait while the garbage collector runs, so the two young generations stay small enough to scan in a few
# milliseconds. A full collection walks the tree's dicts, which takes about 90 ms for a million znodes. The last
# threshold makes that rare: about once in 90 million creates. So whatever is large must be in no reference cycle, such
# as the one that `functools.cache` makes of a bound method.
_GC_THRESHOLDS: Final = (10_000, 1, 3_500)


@contextlib.asynccontextmanager
async def open_service(config: Config) -> AsyncIterator[Service]:
    """Recover a server and open its ports. Raises ConfigError and StorageError, after releasing everything."""
    started_s = time.perf_counter()
    descriptors.raise_limit()
    auth = authentication.load(config)
    await boot.look_up_hosts(config)

    # Recover in a thread, so that health probes get responses meanwhile. Ctrl-C does not wait for the thread.
    opening = partial(boot.open_store, config, boot.listening_voters)
    store, recovered = await trio.to_thread.run_sync(opening, abandon_on_cancel=True)
    service: Service | None = None

    # A leader's snapshot may replace the recovered tree, which must then be freed. So this frame keeps the tree only in
    # a list, which it clears before the server runs.
    at_start = [recovered]
    del recovered
    try:
        for warning in at_start[0].report.warnings:
            logger.warning("%s", warning)
        events = Events()
        events.on_recovered(logger, store, at_start[0], (time.perf_counter() - started_s) * 1000)
        _log_extension()
        if store.log.takeover_state is not None:
            await check_start(config, auth, store)
        elif not store.log.end.zxid and (former := history_archive.newest_former(store.directory)):
            await check_start_after_reset(config, auth, former)
        with memory.limited_to(config.memory_bytes_max):
            service = assemble(config, auth, store, at_start[0])
            service.view.events.recent += events.recent
            at_start.clear()
            _tune_interpreter()
            yield service
    except* InvariantError as broken:
        if service is not None:
            crash_dump.save(broken, store, service.replica.tree, service.member)
        else:
            crash_dump.save(broken, store, at_start[0].tree, None)
        raise
    finally:
        _close(store, None if service is None else service.shutdown_marker)


def _close(store: Store, marker: ShutdownMarker | None) -> None:
    """Close the store.

    On a full disk, the marker of a clean shutdown is not written. The next start then runs more checks, but no data is
    lost.
    """
    try:
        store.close(marker)
    except DiskFullError as error:
        logger.warning("the server could not record its clean shutdown, so the next start checks more. %s", error)


def assemble(config: Config, auth: Authentication, store: Store, recovered: Recovered) -> Service:
    """Return the server for a recovered store, with its ports open. Raises ConfigError and StorageError."""
    kind = Service
    if store.log.takeover_state is not None or (config.ensemble is not None and config.ensemble.is_apaches):
        kind = ApacheService
    service = kind(config, auth, store, recovered)
    _attach_history(service, config, store)
    return service


def _attach_history(service: Service, config: Config, store: Store) -> None:
    """Attach two readers of the log: for history requests, and for mirrors that resume. Each starts on first use.

    A mirror is a client's live copy of a subtree. When it reconnects, it needs the changes that it has missed.
    """
    replica = service.replica
    parts = replica, config, service.port.settle, service.checkpoints.await_log_for_reader, store.damage.suspect

    @cache
    def history() -> HistoryService:
        reader = HistoryService(*parts)
        service.checkpoints.backups.add(reader.is_sending_tree)
        return started(reader)

    @cache
    def mirrors() -> MirrorCatchUp:
        return started(MirrorCatchUp(*parts))

    def started[Reader: HistoryService | MirrorCatchUp](reader: Reader) -> Reader:
        service.forget_worker.readers.append(reader.invalidate)
        service.start_soon(reader.run)
        return reader

    replica.read_history = lambda lookup: history().begin(lookup)
    replica.mirrors.read_gap = lambda stream: mirrors().begin(stream)
    # A mirror resumes with a ticket that is based on the log's CRCs. History shows those CRCs to clients, so the
    # tickets must then be signed with a secret key.
    if config.history_enabled:
        replica.mirrors.key = secrets.token_bytes(16)


def _tune_interpreter() -> None:
    """Tune the GIL and the garbage collector, once the tree is loaded."""
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    gc.collect()
    gc.freeze()
    gc.set_threshold(*_GC_THRESHOLDS)


def _log_extension() -> None:
    """Log the state of the C extension. pip hides the build's output, so users learn here if it is missing."""
    state, _, error = native.load()
    # An extension that was never built is worth a warning only if a person reads stderr on a terminal.
    is_missed = state is native.ExtensionState.NOT_BUILT and system.can_have_extension() and os.isatty(2)
    faults = native.ExtensionState.BUILD_FAILED, native.ExtensionState.STALE, native.ExtensionState.BROKEN
    level = logging.WARNING if is_missed or state in faults else logging.INFO
    logger.log(level, "the server runs %s", native.describe(state, error, native.used_build()))
    if state in native.CURED_BY_INSTALLING and system.can_have_extension():
        logger.log(level, "to install zkstore again, %s", rebuild_advice())
