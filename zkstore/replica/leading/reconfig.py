"""The leader's handling of membership changes, from reconfig requests or from the servers' configuration files.

Only one change is in flight at a time. Others are refused until quorums of both the old and the new members have
committed it.

A membership has two versions. `version` is ZooKeeper's config version: a zxid, or 0 until the membership is stored.
`ensemble_version` is the version of the protocol and formats in use. An operator asks to lower it by creating the znode
`downgrade_request.ORDER`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from zkstore import errors
from zkstore.consensus import membership, reconfiguration
from zkstore.consensus.membership import Membership
from zkstore.model import downgrade_request
from zkstore.model import zxid as zxids
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of
from zkstore.model.stat import COUNTER_MAX
from zkstore.model.tree import Tree
from zkstore.model.txns import RECONFIG, ReconfigTxn
from zkstore.protocol.records import ReconfigRequest
from zkstore.protocol.versions import FIRST, OVERFLOWING, SUPPORTED_BY_0_1
from zkstore.replica.leading.prepare import RequestContext, TxnPreparer
from zkstore.replica.role import OtherServers
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import NEVER_MS


def members_in(tree: Tree) -> Membership | None:
    """Return the membership stored in /zookeeper/config, or None if there is none.

    Raises ConfigError if the data is invalid. In an ensemble, only `Reconfiguration` writes it.
    """
    # The znode is missing if this server observes an ensemble that runs an old version of ZooKeeper.
    record = tree.records.get(CONFIG)
    data = None if record is None else data_of(record)
    return membership.parse(data, CONFIG.decode()) if data else None


class PendingReconfig(NamedTuple):
    """A reconfig txn that is proposed but not yet applied, and the membership that it introduces."""

    txn: ReconfigTxn
    members: Membership


class Reconfiguration:
    """The current membership, and the change that is in flight.

    Attributes:
        members: the current membership, or None for a standalone server.
        pending: the change that is in flight, if there is one.
    """

    __slots__ = ("_ensemble", "_replica", "_supported_since_ms", "members", "pending")

    def __init__(self, replica: ReplicaState, ensemble: OtherServers, members: Membership | None) -> None:
        self._replica = replica
        self._ensemble = ensemble
        self._supported_since_ms: int | None = None
        self.members = members
        self.pending: PendingReconfig | None = None

    def prepare(self, context: RequestContext, request: ReconfigRequest, preparation: TxnPreparer) -> ReconfigTxn:
        """Validate a client's reconfig, and return its txn. Raises RequestError.

        The checks run in the same order as ZooKeeper's.
        """
        settings = self._replica.settings
        members = self.members
        if not settings.reconfig_enabled:
            raise errors.ReconfigDisabledError
        if members is None:
            raise errors.UnimplementedError
        if self.pending is not None or self._ensemble.is_moving():
            raise errors.ReconfigInProgressError
        if request.config_version not in (-1, members.version):
            raise errors.BadVersionError(CONFIG)

        voters_min = 2 if settings.standalone_enabled else 1
        try:
            if request.new_members is not None:
                wanted = reconfiguration.apply_bulk(request.new_members, version=context.zxid, voters_min=voters_min)
            else:
                wanted = reconfiguration.apply_incremental(
                    members, request.joining, request.leaving, version=context.zxid, voters_min=voters_min
                )
        except errors.MemberIdError as error:
            self._replica.notice(f"reconfig refused: {error}")
            raise errors.MarshallingError from error
        except errors.ConfigError as error:
            self._replica.notice(f"reconfig refused: {error}")
            raise errors.BadArgumentsError from error
        wanted = replace(wanted, ensemble_version=members.ensemble_version)

        # A quorum of the new members must be in sync. Current observers do not count towards it, as in Apache's server,
        # where they send no acks. A former observer, which an earlier reconfig has removed, does count.
        if not self._ensemble.has_synced_quorum(wanted, without=members.observers):
            raise errors.NewConfigNoQuorumError
        txn = preparation.reconfig(context, wanted.format().encode())
        self.pending = PendingReconfig(txn, wanted)
        return txn

    def store_initial_members(self, zxid: int, time_ms: int) -> ReconfigTxn | None:
        """Return the txn by which an ensemble's first leader stores the initial membership, or None if that is done.

        As in Apache's server, the config version is the first zxid of the epoch. The tests of client libraries expect
        0x100000000.
        """
        if self.members is None or self.members.version or self.pending is not None:
            return None
        version = zxids.make(zxids.epoch_of(zxid), 0)
        # A tree in which a sequence counter has overflowed needs the format version that can store that.
        reached = max(self.members.ensemble_version, OVERFLOWING if self._replica.tree.overflowed else FIRST)
        return self._own_change(replace(self.members, version=version, ensemble_version=reached), time_ms)

    def adopt_configured_members(self, zxid: int, time_ms: int) -> ReconfigTxn | None:
        """Return a txn that adopts the membership in the configuration files, or None if no change is due or possible.

        A quorum must have been started with the same new server lines, and a quorum of the new members must be in sync.
        """
        if self.members is None or self.pending is not None:
            return None
        wanted = self._ensemble.configured_members()
        if wanted is None or not self._ensemble.has_synced_quorum(wanted):
            return None
        self._replica.notice(f"the members change to those of the server lines: {' '.join(wanted.lines())}")
        return self._own_change(replace(wanted, version=zxid, ensemble_version=self.members.ensemble_version), time_ms)

    @property
    def next_due_ms(self) -> int:
        """The time at which a change of `ensemble_version` is due."""
        replica, since_ms = self._replica, self._supported_since_ms
        if downgrade_request.ORDER in replica.tree.records:
            return replica.now_ms
        return NEVER_MS if since_ms is None else since_ms + replica.settings.go_over_ms

    def change_version(self, zxid: int, time_ms: int) -> ReconfigTxn | None:
        """Return a txn that changes the ensemble's protocol and format version, or None if no change is due.

        The version rises once all members have supported it for `go_over_ms`. It falls at once if all members have
        zkstore.upgradeHold=true, or if an operator has requested a downgrade.
        """
        if self.members is None or not self.members.version or self.pending is not None:
            return None
        is_requested = downgrade_request.ORDER in self._replica.tree.records
        version = self._ensemble.attainable_version(goes_back=is_requested)
        now_ms = self._replica.now_ms
        present = self.members.ensemble_version
        # The lower version cannot store a sequence counter that has overflowed.
        if version == present or (version < present and self._has_overflowed()):
            self._supported_since_ms = None
            return None
        if self._supported_since_ms is None:
            self._supported_since_ms = now_ms
        if version > present and now_ms - self._supported_since_ms < self._replica.settings.go_over_ms:
            return None

        if is_requested:
            why = "as ordered"
        elif version > present:
            why = "all members speak it"
        else:
            why = "all members have zkstore.upgradeHold=true"
        self._replica.notice(f"{why}: the ensemble switches to version {version}")
        return self._own_change(replace(self.members, version=zxid, ensemble_version=version), time_ms)

    def _own_change(self, members: Membership, time_ms: int) -> ReconfigTxn:
        """Build the txn of a membership change that the server itself initiates, and mark it as pending."""
        txn = ReconfigTxn(RECONFIG, session_id=0, cxid=0, time_ms=time_ms, data=members.format().encode())
        self.pending = PendingReconfig(txn, members)
        return txn

    def may_write(self, version: int) -> bool:
        """Return whether txns that need this format version may be proposed.

        A standalone server has no peers to wait for, so this call switches it to that version.
        """
        if self.members is None:
            if downgrade_request.ORDER in self._replica.tree.records:
                return False
            return self._ensemble.set_standalone_version(version)
        return version <= self.version

    def downgrade_standalone(self) -> None:
        """Switch a standalone server to the format version that release 0.1.0 reads."""
        self._ensemble.set_standalone_version(SUPPORTED_BY_0_1.most)

    @property
    def version(self) -> int:
        """The format version that the next proposal may use. A standalone server's real version is kept by its host."""
        if self.members is None:
            return FIRST
        reached = self.members.ensemble_version
        return reached if self.pending is None else min(reached, self.pending.members.ensemble_version)

    def downgrade_blockers(self) -> tuple[str, ...]:
        """Return the reasons that block a downgrade to 0.1.0. There are none if it is possible now or very soon."""
        reasons = [
            f"sequence numbers below {path.decode()} have passed {COUNTER_MAX}, and release 0.1.0 cannot"
            " count further: start the queue at another path, and delete this one"
            for path in sorted(self._replica.tree.overflowed)
        ]
        if not reasons and self._has_overflowed():
            reasons = [f"sequence numbers are about to pass {COUNTER_MAX}"]
        if self.members is not None and self.members.ensemble_version > SUPPORTED_BY_0_1.most:
            absent = sorted(self._ensemble.absent_members())
            reasons += [f"server {server_id} is down, and has to take part: start it as it was" for server_id in absent]
        return tuple(reasons)

    def _has_overflowed(self) -> bool:
        """Return whether a sequence counter is negative, or will be once the outstanding txns are applied."""
        return bool(self._replica.tree.overflowed) or self._replica.outstanding.overflows

    def on_applied(self) -> bool:
        """Make the pending membership current, now that its txn is applied. Return whether it lowered the version."""
        assert self.pending is not None, "no reconfig is pending"
        before = self.members
        self.members = self.pending.members
        self.pending = None
        return before is not None and self.members.ensemble_version < before.ensemble_version
