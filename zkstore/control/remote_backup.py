"""Backs up a running server over the network, through its history API.

The backup is written by the same blocking code as for a directory, in a worker thread. That thread sends its requests
through a client in the trio loop.

The server sends a tree in slices, which are runs of znodes sorted by path. `HistoryFacts.sees_all` means that the
client is logged in as super.
"""

import secrets
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, aclosing, suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import trio

from zkstore import errors, time_parsing
from zkstore.client import Client, connect_string
from zkstore.client.history import HistoryDisabledError, HistoryFacts, Slice
from zkstore.control import committed
from zkstore.control.admin_ports import WRONG_PASSWORD
from zkstore.control.status.query import Access, Query
from zkstore.limits import PASSWORD_BYTES
from zkstore.model.tree import DIGEST_MASK, SessionRecord, session_digest
from zkstore.offline.backup import backup_writer
from zkstore.offline.backup.backup_writer import BackupSummary
from zkstore.offline.inspection.report import Kind, Report
from zkstore.offline.inspection.source_info import SourceInfo, ZxidRange
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd

_RESCUE_ADVICE: Final = "Name another member. To copy this one anyway, back up its directory with --allow-stale"
_HISTORY_ADVICE: Final = "Log in as super with --auth-file, or leave out --history"
_TEMPORARY_HISTORY_ADVICE: Final = (
    "Log in as super with --auth-file. If one earlier tree is enough, save it with `zkstore backup --at`, and name that"
    " file"
)
_APACHE_ADVICE: Final = "Back up an observer of it (`zkstore manual observe`), or the files of a stopped member"


class RemoteView:
    """A server's whole tree at one zxid. Each call of `znodes` fetches the tree again."""

    def __init__(self, client: Client, zxid: int) -> None:
        self._client = client
        first = trio.from_thread.run(first_slice, client.history.slices(zxid))
        assert first.digest is not None and first.crc is not None, "the first slice of a tree has its digest"
        self.zxid = first.zxid
        self.crc = first.crc
        # If the server withholds a session's password, the backup gets a random one. After a restore, no client can
        # resume that session, so it expires.
        self.sessions = {
            number: SessionRecord(timeout_ms, password or secrets.token_bytes(PASSWORD_BYTES))
            for number, (timeout_ms, password) in (first.sessions or {}).items()
        }
        # The server's digest covers only the znodes. Add the sessions, with the passwords that the backup gets.
        digest = sum(session_digest(number, session) for number, session in self.sessions.items())
        self.digest = (first.digest + digest) & DIGEST_MASK

    def znodes(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every znode as (path, record), sorted by path."""
        slices = self._client.history.slices(self.zxid)
        while (piece := trio.from_thread.run(_next, slices)) is not None:
            yield from piece.rows


class RemoteSource:
    """Presents a server's history as a `backup_writer.BackupSource`. It must be used from a worker thread.

    Attributes:
        info: the server's metadata. `info.report` never lists damage, because the server refuses to send damaged data.
    """

    def __init__(self, client: Client, name: str, history: HistoryFacts) -> None:
        self._client = client
        self._history = history
        self.info = SourceInfo(
            Path(name),
            "running server",
            store_id=history.store_id,
            ensemble_id=history.ensemble_id,
            epochs=Epochs(*history.epochs),
            reach=[ZxidRange(history.first_zxid, history.end_zxid)],
            committed_zxid=history.end_zxid,  # A server only exposes txns that it has applied.
            first_time_ms=history.first_time_ms,
            last_time_ms=history.last_time_ms,
        )

    def whole_view(self, zxid: int | None = None) -> RemoteView:
        """Return the tree at `zxid`, or by default at the zxid that was the newest when the backup began."""
        self.info.report.require()  # Raises if the server is stale, unless the user has allowed that.
        view = RemoteView(self._client, self._history.end_zxid if zxid is None else zxid)
        link = SegmentEnd(view.zxid, view.crc)
        if self.info.end.zxid <= view.zxid:
            self.info.end = link
        else:
            self.info.start = link  # An older tree marks the start of the log range that will be requested.
        return view

    def segments(self, after_zxid: int = 0, up_to_zxid: int | None = None) -> Iterator[Segment]:
        """Yield the segments that hold the given range of zxids, decoded and verified."""
        end = self._history.end_zxid if up_to_zxid is None else up_to_zxid
        is_last = False
        while not is_last:
            portion, is_last = trio.from_thread.run(self._client.history.segments, after_zxid)
            for data in portion:
                segment = segments_.decode(data)
                if segment.first_zxid > end:
                    return
                yield segment
                after_zxid = segment.last_zxid

    def time_ms_at(self, zxid: int) -> int | None:
        """Return the time at which a txn was proposed, or None if the server does not reveal it."""
        if not self._history.sees_all or zxid > self._history.end_zxid:
            return None
        segment = next(self.segments(zxid - 1, zxid), None)
        return None if segment is None else segments_.txns(segment)[max(zxid - segment.first_zxid, 0)].time_ms


class RemoteBackup(NamedTuple):
    """What to back up. `client` is not open yet, and `servers` are its addresses as the user has named them.

    A backup that `is_temporary` is deleted after use, so the server must not count it as its newest.
    """

    client: Client
    servers: str
    at: str | None
    with_history: bool
    allows_stale: bool
    before_block: Callable[[SourceInfo, int, int], None]
    tls: ssl.SSLContext | None = None
    is_temporary: bool = False


class RemoteResult(NamedTuple):
    """A complete backup, and whether it has the real session passwords.

    `unrecorded` is the error that kept the backup from being reported to the server, or None.
    """

    written: BackupSummary
    has_passwords: bool
    report: Report
    unrecorded: errors.ZkStoreError | None = None


def write(job: RemoteBackup, output: AbstractContextManager[BinaryIO], progress: Callable[[str], None]) -> RemoteResult:
    """Back up a running server, and tell it so once `output` has been closed. Raises ZkStoreError."""
    try:
        with ExitStack() as stack:
            return trio.run(_write, job, stack.enter_context(output), stack.close, progress)
    except errors.NoAuthError as error:
        raise errors.StorageError(
            "this tree has znodes that you may not copy, or that have been deleted or created again since. A"
            " backup must contain the whole tree",
            where=job.servers,
            advice="Log in as super with --auth-file. If something was deleted just now, try again",
        ) from error


async def _write(
    job: RemoteBackup, file: BinaryIO, complete: Callable[[], None], progress: Callable[[str], None]
) -> RemoteResult:
    async with job.client as client:
        await _facts(client, job)  # Ask this first, because its error is more helpful than a sync's.
        is_synced = await _sync(client)
        history = await _facts(client, job)
        if job.with_history and not history.sees_all:
            raise errors.StorageError(
                "history contains session passwords, so only the user super may copy it (`zkstore manual security`)",
                where=job.servers,
                advice=_TEMPORARY_HISTORY_ADVICE if job.is_temporary else _HISTORY_ADVICE,
            )

        zxid = None if job.at is None else await client.history.resolve(time_parsing.with_zone(job.at))
        source = RemoteSource(client, job.servers, history)
        report = source.info.report
        if not is_synced:
            stale = f"{committed.NO_QUORUM}. {committed.unknown_lag_text(history.end_zxid, history.last_time_ms)}"
            report.add(Kind.STALE, stale)
            report.accepted = {Kind.STALE} if job.allows_stale else set()
            report.advice = committed.STALE_ADVICE
        expected = None
        with suppress(errors.RequestError):  # Without the count, the progress report has no total.
            expected = await client.descendant_count("/") + 1

        def in_thread() -> BackupSummary:
            return backup_writer.write(
                source,
                file,
                zxid=zxid,
                with_history=job.with_history,
                progress=progress,
                znodes_expected=expected,
                before_block=job.before_block,
            )

        try:
            written = await trio.to_thread.run_sync(in_thread, abandon_on_cancel=True)
        except errors.HistoryError as error:
            # If the history now begins later, the server may have purged the data that was being copied.
            if (await client.history.facts()).first_zxid > history.first_zxid:
                raise errors.MovedOnError(str(error), where=job.servers, advice=backup_writer.PURGE_ADVICE) from error
            raise

        # `complete` closes the output. Only then may the server be told that it has a backup.
        await trio.to_thread.run_sync(complete)
        try:
            if job.at is None and not report.findings and not job.is_temporary:
                await client.history.report_backup(written.zxid)
        except errors.ZkStoreError as error:
            return RemoteResult(written, history.sees_all, report, error)
        return RemoteResult(written, history.sees_all, report)


async def _sync(client: Client) -> bool:
    """Bring the server up to date, or return False if it is read-only.

    An open session does not show that the server has a quorum, because it may be a local session.
    """
    try:
        await client.sync()
    except errors.NotReadOnlyError:
        return False
    return True


async def _facts(client: Client, job: RemoteBackup) -> HistoryFacts:
    """Return what the server says about its history. Raises StorageError, which names the server that has failed."""
    try:
        return await client.history.facts()
    except errors.HistoryError as error:
        where = str(client.server or job.servers)
        if not isinstance(error, HistoryDisabledError):
            raise errors.StorageError(str(error), where=where, advice=_RESCUE_ADVICE) from error
        query = Query(connect_string.parse(where).addresses[0], Access(job.tls, timeout_s=10))
        status = await query.ask_words("srvr")
        if status.mode and not status.release:  # It has answered, but names no release of zkstore.
            raise errors.StorageError("this is not a zkstore server", where=where, advice=_APACHE_ADVICE) from error
        if ("digest", "super") in await client.who_am_i():  # The digest scheme accepts any password.
            raise errors.StorageError(WRONG_PASSWORD, where=where) from error
        advice = "Log in as super with --auth-file, or run `zkstore backup FILE` on its machine, as its user or as root"
        raise errors.StorageError("you may not back up this server", where=where, advice=advice) from error


async def first_slice(slices: AsyncGenerator[Slice]) -> Slice:
    """Return the first slice, and fetch no other."""
    async with aclosing(slices):
        return await anext(slices)


async def _next(slices: AsyncIterator[Slice]) -> Slice | None:
    return await anext(slices, None)
