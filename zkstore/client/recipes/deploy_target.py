"""A target's side of a deploy: it keeps a report in its group, hears of its turn, and reads what a push offers.

`deploy.formats.trials` describes a trial's znodes. A target watches only its own turn and its own report, so its
requests do not grow with the group. What it does in its turn is its owner's business: a follower's, or a setting's.

Paths in this module's arguments and results are the client's, without its chroot.
"""

import secrets
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, Protocol

import anyio

from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_sources import Notifier
from zkstore.client.recipes.protected import RecipeClient, in_any_session, retry
from zkstore.client.recipes.report_group import MissingGroupError, ReportZnode
from zkstore.client.session_lease import SessionLease
from zkstore.client.transaction import in_batches
from zkstore.deploy.formats import trial_listing, trials
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion, Znodes
from zkstore.deploy.formats.reports import Answer, Kind, Report, Verdict
from zkstore.deploy.formats.trials import Change, Record, TrialTurn
from zkstore.errors import ClientError, NoAuthError, NoNodeError, RequestError
from zkstore.model.stat import Stat
from zkstore.model.text_paths import ancestors, is_within, parent_of

_REFUSED_RETRY_S: Final = 5.0  # No server says when a client that it has refused may come back.
_TEXT_CHARACTERS_MAX: Final = 500
_READS_IN_FLIGHT_MAX: Final = 100
_VERSION_WAIT_S: Final = 1.0


class TargetClient(RecipeClient, Protocol):
    """The part of `Client` that a target needs."""

    @property
    def _chroot(self) -> Chroot: ...

    def mirror(self, path: str) -> Mirror: ...


class OwnTurn(NamedTuple):
    """A target's turn.

    Attributes:
        zxid: its mzxid, which is new for each step.
        owner: the pusher's session. All steps of one trial have the same, and no other trial has.
        value: the trial and the step. It is None if this release cannot read them, and `read_offer` then abstains.
    """

    zxid: int
    owner: int
    value: TrialTurn | None


class Offer(NamedTuple):
    """What a push would change at and below a target's path.

    Attributes:
        owner: as in `OwnTurn`.
        pushed: the version that a follower runs once it has switched to this.
        changes: what each changed path would be.
        values: the new value of each FILE.
    """

    owner: int
    pushed: PushedVersion
    changes: Mapping[str, Change]
    values: Mapping[str, bytes]


class AbstainError(ClientError):
    """A target cannot read an offer, or cannot tell that a pusher has made it. The text is fit for its answer."""


class ClosedOfferError(AbstainError):
    """A pusher has made the offer, but the target may not read one of its files, now or after the push."""


class DeployTarget:
    """One target of `group`, which follows `path`. `say` gets a line whenever the servers refuse it in a new way.

    Run `run` in a task of its own, and call the other methods from the same loop. Only the async ones wait for a
    server, so reporting never delays the files. The owner's loop is:

        note_attempt, note_runs     after each state of `Readings`
        read_offer, answer          when there is an `open_turn`
        clear_answer                when `turn` is None again, and it has synced and applied its path

    Attributes:
        report: the newest report, which the servers may not have yet.
        turn: the target's turn, or None. It stays as it is while no server answers.
        moved: notified when `turn` changes, and when the servers store or refuse a report.
    """

    def __init__(
        self, client: TargetClient, path: str, group: str, say: Callable[[str], None], *, kind: Kind, folder: str = ""
    ) -> None:
        self._client = client
        self._chroot = client._chroot
        self._path = path
        self._group = group
        self._say = say
        on_server = self._chroot.to_server(path).decode()
        self.report = Report(on_server, 0, "", socket.gethostname(), secrets.token_hex(8), kind, folder)
        self.turn: OwnTurn | None = None
        self.moved = Notifier()
        self._is_stored = False
        self._refusal = ""
        self._storing: anyio.CancelScope | None = None

    async def run(self) -> None:
        """Report and watch the turn until cancelled, across sessions. Raises ZkStoreError once the client has ended."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._keep_reporting)
            await self._watch_turn()

    # --- the report -------------------------------------------------------------------------------

    def note_attempt(self, zxid: int, problem: str, session_id: int) -> None:
        """Report an attempt to apply the path; see `Report`. `session_id` is that of the attempt's `Reading`."""
        self._set(self.report._replace(zxid=zxid, problem=problem[:_TEXT_CHARACTERS_MAX], session_id=session_id))

    def note_runs(self, version: PushedVersion | None) -> None:
        """Report the version that the host runs now. A state that it has refused changes nothing about that."""
        self._set(self.report._replace(runs=version))

    def answer(self, turn: OwnTurn, verdict: Verdict, reason: str = "", *, was_failing: bool = False) -> None:
        """Answer a turn, or correct the answer. Each step's answer must say `was_failing` again."""
        self._set(self.report._replace(answer=Answer(turn.zxid, verdict, reason[:_TEXT_CHARACTERS_MAX], was_failing)))

    def clear_answer(self) -> None:
        """Report that the target follows its path again. A push waits for that, after its commit or its stop."""
        self._set(self.report._replace(answer=None))

    async def is_stored_in(self, lease: SessionLease) -> bool:
        """Wait until the servers have the newest report. Return False if they refuse it, or the session ends first.

        Take the lease before you change the report. After False, the report may have been stored all the same.
        """
        undo = lease.on_end(self.moved.notify)
        try:
            while not (self._is_stored or self._refusal or lease.is_over):
                await self.moved.wait()
        finally:
            undo()
        return self._is_stored and not lease.is_over

    def _set(self, report: Report) -> None:
        if report != self.report:
            self.report, self._is_stored = report, False
            # A write that waits for the next session must not store an answer that has been taken back since.
            if self._storing is not None:
                self._storing.cancel()

    async def _keep_reporting(self) -> None:
        while True:
            is_group_missing = False
            try:
                await self._client.session_lease()
                data, is_follower = self.report.encode(), self.report.kind is Kind.FOLLOWER
                async with ReportZnode(
                    self._client, self._group, self._path, data, ends_with_client=is_follower
                ) as znode:
                    await self._keep_stored(znode)
            except RequestError as error:
                if str(error) != self._refusal:
                    self._say(f"cannot report in {self._group}, so no push waits for it: {error}; still trying")
                self._is_stored, self._refusal = False, str(error)
                self.moved.notify()
                is_group_missing = isinstance(error, MissingGroupError)
            with anyio.move_on_after(_REFUSED_RETRY_S):
                if not (is_group_missing and await self._has_group_appeared()):
                    await anyio.sleep_forever()

    async def _has_group_appeared(self) -> bool:
        """Wait for the group, since the push that creates it begins its trial right away."""
        with suppress(RequestError):
            async with self._client.mirror(self._group)._down_to(0) as mirror:
                async for snapshot in mirror.snapshots():
                    if self._group in snapshot.znodes:
                        return True
        return False

    async def _keep_stored(self, znode: ReportZnode) -> None:
        while True:
            report = self.report
            with anyio.CancelScope() as self._storing:
                await znode.update(report.encode())
                self._is_stored, self._refusal = report is self.report, ""
                self.moved.notify()
                await anyio.sleep_forever()

    async def read_listings(self, znodes: Znodes) -> Listings | None:
        """Return the listings that tell the version of a state of the path. Call this before you apply the state.

        A pushed folder needs no request. A file's version is in its parent's listing, if that is readable. The result
        is None if the file has changed again, or if no server answers within a second.
        """
        path, own = self._path, Listings(znodes)
        if own.version_at(path) is not None or path not in znodes or path == "/":
            return own

        async def read(ops: Operations) -> Listings | None:
            found = Listings({**znodes, parent_of(path): await ops.get(parent_of(path))})
            if found.version_at(path) is None:
                return found
            now = await ops.exists(path)
            _, known = znodes[path]
            return found if now and now.mzxid == known.mzxid else None

        with anyio.move_on_after(_VERSION_WAIT_S), suppress(ClientError, RequestError):
            try:
                return await in_any_session(self._client, lambda ops: retry(partial(read, ops)))
            except NoAuthError:
                return own
        return None

    # --- the turn ---------------------------------------------------------------------------------

    @property
    def open_turn(self) -> OwnTurn | None:
        """The turn, unless the target has answered its present step."""
        answer = self.report.answer
        return None if self.turn and answer and answer.turn_zxid == self.turn.zxid else self.turn

    async def _watch_turn(self) -> None:
        path = trials.turn_path(self._group, self.report.id)
        while True:
            await self._client.session_lease()
            with suppress(RequestError):  # It may not read the turn. The push then names it as silent.
                async with self._client.mirror(path) as mirror:
                    async for snapshot in mirror.snapshots():
                        self.turn = _turn_of(*snapshot.znodes[path]) if path in snapshot.znodes else None
                        self.moved.notify()
            await anyio.sleep(_REFUSED_RETRY_S)

    async def is_trial_running(self, turn: OwnTurn, lease: SessionLease) -> bool:
        """Ask the servers whether the turn is still there: `turn` may be stale after an outage. False if in doubt."""
        with suppress(ClientError, RequestError):
            await retry(lease.client.sync)
            stat = await retry(partial(lease.client.exists, trials.turn_path(self._group, self.report.id)))
            return stat is not None and stat.ephemeral_owner == turn.owner
        return False

    async def read_offer(self, turn: OwnTurn) -> Offer:
        """Read and verify this target's part of the offer, across lost sessions. Raises AbstainError.

        Read it once for each trial, and keep it: a later write of a listing, such as the commit, voids the proof.
        """
        try:
            return await in_any_session(
                self._client, lambda ops: retry(partial(self._read_offer, ops, turn)), is_patient=True
            )
        except NoNodeError:
            raise AbstainError("the trial has ended") from None
        except NoAuthError:
            raise AbstainError("it may not read the trial, or the folder of a changed file") from None
        except RequestError as error:
            raise AbstainError(f"it cannot read the offer: {error}") from None

    async def _read_offer(self, ops: Operations, turn: OwnTurn) -> Offer:
        if turn.value is None:
            raise AbstainError("its turn is damaged, or needs a newer zkstore")
        await ops.sync()  # A new session may be on a server that lags.
        data, made = await ops.get(trials.record_path(self._group, turn.value.trial))
        if made.ephemeral_owner != turn.owner:
            raise AbstainError("its turn is not from the session that holds the trial")
        try:
            record = Record.decode(data)
        except ValueError as error:
            raise AbstainError(str(error)) from None

        own = {path: change for path, change in record.changes.items() if is_within(path, self.report.path)}
        if not own:
            raise AbstainError("the trial changes none of its files")
        to_user = {path: self._chroot.to_user(path.encode()) for path in own}
        new_folders = {path for path, change in record.changes.items() if change is Change.FOLDER}
        await _verify(ops, list(to_user.values()), new_folders, made)
        files = {
            trials.offer_path(self._group, turn.value.trial, path): to_user[path]
            for path, change in own.items()
            if change is Change.FILE
        }
        changes = {to_user[path]: change for path, change in own.items()}
        return Offer(turn.owner, record.pushed, changes, await _read_values(ops, files, made))


def _turn_of(data: bytes | None, stat: Stat) -> OwnTurn | None:
    if not stat.ephemeral_owner:  # Nothing would ever end it.
        return None
    try:
        return OwnTurn(stat.mzxid, stat.ephemeral_owner, TrialTurn.decode(data))
    except ValueError:
        return OwnTurn(stat.mzxid, stat.ephemeral_owner, None)


async def _verify(ops: Operations, changed: list[str], new_folders: set[str], record: Stat) -> None:
    """Require that the txn which wrote the record also wrote the nearest existing znode above each changed path.

    `new_folders` are those of the record, so they include any chroot.
    """

    async def stat_of(folder: str) -> Stat | None:
        stat = await ops.exists(folder)
        if stat is None or ops._chroot.to_server(folder).decode() not in new_folders:
            return stat
        return None if trial_listing.is_plain_file(*await ops.get(folder)) else stat

    stats: dict[str, Stat | None] = {}
    for path in changed:
        stat = None
        for folder in ancestors(path):
            if folder not in stats:
                stats[folder] = await stat_of(folder)
            if (stat := stats[folder]) is not None:
                break
        if stat is None or stat.mzxid != record.mzxid:
            raise AbstainError(f"the offer of {path} is not from the txn that last wrote its folder")


async def _read_values(ops: Operations, files: Mapping[str, str], record: Stat) -> dict[str, bytes]:
    """Return the offered value of each file, given the files by the paths of their offers."""
    values = {}
    for batch in in_batches(list(files), len, _READS_IN_FLIGHT_MAX):
        found = await ops._get_each(batch)
        for offer in batch:
            match found.get(offer):
                case NoAuthError():
                    raise ClosedOfferError(f"it may not read the offer of {files[offer]}")
                case (data, stat) if stat.mzxid == record.mzxid:
                    values[files[offer]] = data or b""
                case _:
                    raise AbstainError(f"the offer of {files[offer]} has been withdrawn, or was changed later")
    return values
