"""Writes the ephemerals of one trial, which `deploy.formats.trials` describes. They last as long as their session.

Each write may be sent twice, because its reply may get lost.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import anyio

from zkstore import errors
from zkstore.client import internals, new_acls
from zkstore.client.recipes.protected import OneShotWatch, retry
from zkstore.client.retrying import TRANSIENT_REJECTIONS
from zkstore.client.session_lease import SessionLease
from zkstore.client.transaction import Transaction
from zkstore.deploy.formats import trial_listing, trials
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion, Znodes
from zkstore.deploy.formats.reports import Report
from zkstore.deploy.formats.trials import Change, Record, TrialStep, TrialTurn
from zkstore.deploy.push import push_sender
from zkstore.deploy.push.push_sender import Prepared, Push
from zkstore.deploy.push.push_txn import Pusher, Txn
from zkstore.deploy.trial.trial_plan import AT_ONCE
from zkstore.model.acl import Acl, is_hidden
from zkstore.model.stat import Stat
from zkstore.restoring import pipelining

ENDED: Final = "the trial's session has ended, or somebody has deleted its znode, as a push with --at-once does"

_NO_VERSION: Final = 2**31 - 1
_PAUSE_S: Final = 0.2


class StoppedError(errors.ClientError):
    """A trial cannot begin or go on, and no file was written."""

    def __init__(self, *reasons: str) -> None:
        super().__init__("; ".join(reasons))
        self.reasons = reasons


def _folders_to_rewrite(changes: Mapping[str, Change], znodes: Znodes) -> set[str]:
    new_folders = (path for path in znodes if changes.get(path) is Change.FOLDER)
    replaced = {path for path in new_folders if trial_listing.is_plain_file(*znodes[path])}
    folders = trial_listing.folders_to_rewrite(changes, znodes.keys() - replaced)
    if files := sorted(filter(Listings(znodes).is_listed_file, folders)):  # Its rewrite would look like an edit.
        raise StoppedError(f"a trial cannot turn the file {files[0]} into a folder while it has children", AT_ONCE)
    return folders


async def _commit(transaction: Transaction) -> None:
    """Send a txn until it gets an answer, but not for ever: the trial holds up all later pushes."""
    for _ in range(push_sender.ATTEMPTS_MAX):
        try:
            await transaction.commit()
        except errors.ConnectionLossError as error:
            reasons = [str(error), f"the trial's txn has {push_sender.size_hint(transaction)}"]
        except TRANSIENT_REJECTIONS as error:
            reasons = [str(error)]
            await anyio.sleep(_PAUSE_S)
        else:
            return
    raise StoppedError(f"{push_sender.ATTEMPTS_MAX} attempts failed: {reasons[0]}", *reasons[1:])


class TrialZnodes:
    """The znodes of the trial in the session of `lease`. Each method raises SessionLostError after that has ended."""

    def __init__(self, lease: SessionLease, group: str, top: str) -> None:
        self._lease = lease
        self._ops = lease.client
        self._group = group
        self._top = top
        self._name = trials.record_name(lease.session_id)
        self._acl: tuple[Acl, ...] = ()
        self.record_path = trials.record_path(group, self._name)

    def _on_server(self, path: str) -> str:
        return internals.chroot_of(self._ops).to_server(path).decode()

    def while_alive(self) -> anyio.CancelScope:
        """Return a scope that the end of the session cancels."""
        scope = anyio.CancelScope()
        self._lease.on_end(scope.cancel)
        return scope

    async def join_queue(self, label: str | None) -> None:
        """Create the record, without changes. It and the turns get the ACL of their parent."""
        place = trials.place_of(self._group)
        record = Record(self._on_server(self._top), pushed=PushedVersion(label)).encode()
        try:
            self._acl = new_acls.exactly(await retry(partial(new_acls.acl_below, self._ops, place)))
            with suppress(errors.NodeExistsError):
                await _commit(self._ops.transaction().create(self.record_path, record, acl=self._acl, ephemeral=True))
        except errors.NoAuthError, new_acls.AclNeededError:
            raise StoppedError(f"a trial needs the rights `crwa` on {place}", AT_ONCE) from None

    async def offer(self, push: Push, prepared: Prepared, pusher: Pusher) -> dict[str, int | None]:
        """Offer a plan's changes. Return the mzxid that each znode in its writes has now, or None for a missing one.

        Raises one of `push_sender.RACES`, and offers nothing, if the plan is out of date.
        """
        changes = push_sender.changes_of(push, prepared)
        folders = _folders_to_rewrite(changes, prepared.tree.above | prepared.tree.znodes)
        offering = await self._offering(push, prepared, folders, pusher)
        rehearsal = prepared.txn
        rehearsal.transaction.check(self.record_path, version=_NO_VERSION)
        if (size := max(offering.size(), rehearsal.size())) > push.bytes_max:
            limit = f"the trial needs a txn of {size:,} bytes, and the limit is {push.bytes_max:,}"
            raise StoppedError(f"{limit}; push fewer changes at once", AT_ONCE)

        await self._rehearse(rehearsal.transaction)
        try:
            await _commit(offering.transaction)
        except errors.NoAuthError as error:
            raise StoppedError(f"a trial needs the right to write {error.path}", AT_ONCE) from None
        except push_sender.RACES:
            if (await self._own_stat(self.record_path)).version == 0:
                raise
        zxid = (await self._own_stat(self.record_path)).mzxid
        return {step.path: step.old and step.old.stat.mzxid for step in prepared.plan.writes} | dict.fromkeys(
            folders, zxid
        )

    async def _offering(self, push: Push, prepared: Prepared, folders: set[str], pusher: Pusher) -> Txn:
        changes = push_sender.changes_of(push, prepared)
        pushed = PushedVersion(push.stamp.label, push.stamp.time_ms)
        top = min([push.top, *changes], key=len)  # The push may create parents.
        record = Record(self._on_server(top), {self._on_server(p): kind for p, kind in changes.items()}, pushed)
        transaction = self._ops.transaction().set(self.record_path, record.encode(), version=0)
        for folder in sorted(folders):
            data, stat = prepared.tree.znodes.get(folder) or prepared.tree.above[folder]
            transaction.set(folder, trial_listing.rewritten(folder, data, stat), version=stat.version)

        files = [step for step in prepared.plan.writes if changes.get(step.path) is Change.FILE]
        existing = pipelining.pipelined([step.path for step in files if step.old], self._acl_of)
        acls = prepared.access.acls | {path: acl async for path, acl in existing}
        for step in files:
            path = trials.offer_path(self._group, self._name, self._on_server(step.path))
            transaction.create(path, step.data, acl=new_acls.exactly(acls[step.path]), ephemeral=True)
        logins = sum(entry.scheme == "auth" for step in files for entry in acls[step.path])
        return Txn(transaction, logins * pusher.login_bytes)

    async def _acl_of(self, path: str) -> tuple[Acl, ...]:
        acl, _ = await retry(partial(self._ops.get_acl, path))
        if any(map(is_hidden, acl)):
            raise StoppedError(f"a trial copies the ACL of {path}, which needs the right `a` there", AT_ONCE)
        return acl

    async def _rehearse(self, commit: Transaction) -> None:
        """Send a commit whose last check must fail. So a missing right or a full quota shows before any host moves."""
        try:
            await _commit(commit)
        except errors.BadVersionError as error:
            if error.path != self.record_path:
                raise

    async def watch(self, mzxids: dict[str, int | None], on_change: Callable[[str], None]) -> None:
        """Call `on_change` with the path of each of these znodes once it no longer has that mzxid."""

        async def watch_one(path: str) -> Stat | None:
            # It also wakes at the end of the session, which is no change.
            watch: OneShotWatch = OneShotWatch(lambda: on_change(path) if watch.event_type else None)
            return await retry(partial(self._ops.exists, path, watch=watch))

        async for path, stat in pipelining.pipelined(list(mzxids), watch_one):
            if (stat and stat.mzxid) != mzxids[path]:
                on_change(path)

    async def give_turns(self, targets: Sequence[Report], step: TrialStep) -> int:
        """Ask these targets for a step, in one txn, and return its zxid."""
        value = TrialTurn(self._name, step).encode()
        paths = [trials.turn_path(self._group, each.id) for each in targets]
        transaction = self._ops.transaction()
        for path in paths:
            if step is TrialStep.CHECK:
                transaction.create(path, value, acl=self._acl, ephemeral=True)
            else:
                transaction.set(path, value, version=0)
        with suppress(*push_sender.RACES):
            await _commit(transaction)
        stat = await retry(partial(self._ops.exists, paths[0]))
        if stat is None or stat.ephemeral_owner != self._lease.session_id or stat.version != (step is TrialStep.SWITCH):
            raise StoppedError("somebody else has written the turn of a host; push again")
        return stat.mzxid

    async def end_turns(self, targets: Sequence[Report]) -> None:
        """Send these targets back to the stored files. Once the record is gone, a turn may be another push's."""
        transaction = self._ops.transaction().check(self.record_path)
        for each in targets:
            transaction.delete(trials.turn_path(self._group, each.id))
        with suppress(errors.NoNodeError):
            await _commit(transaction)

    async def _own_stat(self, path: str) -> Stat:
        stat = await retry(partial(self._ops.exists, path))
        if stat is None:
            raise StoppedError(ENDED)
        return stat
