"""The mutants of sessions, and of connections that outlive an election."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from tools.harness.plans.case import Case
from tools.harness.plans.failover import changed_timeouts, clean_changes
from tools.harness.plans.faults import LEADER, Crash, Offer, OneWay, Partition, Pause, Reconfigure
from tools.harness.plans.slowness import ALWAYS_LATE, DISTANT, STALLS, with_missed_changes
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.consensus.state import PeerState
from zkstore.consensus.suspicion import Suspicion
from zkstore.replica.clients import pending_connections, sessions
from zkstore.replica.commit import Committer
from zkstore.replica.connection import ClientConnection
from zkstore.replica.failover.writes import HeldWrites
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.renewal import Leases
from zkstore.replica.quorum_contact import QuorumContact
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import NEVER_MS

_planted = partial(mutant, origin="planted in zkstore 0.6.0", seeds_max=20, is_bare=False, bias=clean_changes)
_released = partial(_planted, origin="zkstore 0.6.0")
_slow = partial(mutant, origin="zkstore 0.7.0", seeds_max=200, is_bare=False)


def _follower_away(case: Case, random: Random, *, is_cut: bool = False, is_local: bool = True) -> Case:
    """Let a follower stand still, or cut it off, for longer than syncLimit and several times."""
    faults = [
        Partition(at_ms=at, for_ms=2_700, servers=(-1,)) if is_cut else Pause(at_ms=at, server=-1, for_ms=2_700)
        for at in range(1_500, 12_000, 3_500)
    ]
    case = replace(clean_changes(case, random), faults=tuple(faults), calm_ms=12_000, think_us=60_000)
    return replace(case, local_sessions=is_local, upgrades_sessions=is_cut)


_follower_cut = partial(_follower_away, is_cut=True)


def _busy_leaders_crash(case: Case, random: Random) -> Case:
    faults = tuple(
        Crash(at_ms=at_ms, server=LEADER, down_ms=100, part_permille=1000, is_power=False)
        for at_ms in range(1_500, 6_000, 400)
    )
    case = replace(clean_changes(case, random), faults=faults, calm_ms=6_000, idle_phases_ms=())
    return replace(case, think_us=20_000, disk_us=4_000, latency_us=2_000)


def _has_leases(case: Case) -> bool:
    return not case.disconnecting


def _has(kind: str) -> Callable[[Case], bool]:
    return lambda case: _has_leases(case) and any((each.kind, each.server) == (kind, LEADER) for each in case.slowness)


def _observers_promoted(case: Case, random: Random) -> Case:
    """Give votes to two observers while a follower is cut off. Only about one ordinary seed in 100 shows the harm."""
    case = replace(clean_changes(case, random), voters=(1, 2, 3), observers=(4, 5), spares=(), drifts_ppm=(0,) * 5)
    return with_missed_changes(replace(case, faults=(), is_grouped=False, weights=(), calm_ms=6_000), random)


def _misses_change(case: Case) -> bool:
    is_in_time = case.tick_ms >= 500 and len(case.servers) > len(case.voters)
    return _has_leases(case) and is_in_time and {Offer, OneWay, Reconfigure} <= set(map(type, case.faults))


def _raises_idle_clients_timeouts(case: Case) -> bool:
    return bool(case.idle_phases_ms and case.timeouts_ms_max) and case.timeouts_ms_max[0] < case.timeouts_ms_max[1]


def _overlook_eof(patches: Patches) -> None:
    patches.set(pending_connections, "on_eof", lambda replica, connection: None)
    patches.set(ClientConnection, "left_ms", property(lambda self: None, lambda self, left_ms: None))


@_planted("a write that has survived its leader is proposed again", violates={"at most once"})
def doubled_write(patches: Patches) -> None:
    """A server does not find its client's write among the txns that it catches up on. The write happens twice."""

    def overlook(self: HeldWrites, txn: Any, *rest: Any) -> Any:
        return None if hasattr(txn, "path") else claim(self, txn, *rest)

    claim = patches.set(HeldWrites, "claim", overlook)


@_planted("a held connection misses an event", violates={"watch events"}, bias=_busy_leaders_crash)
def lost_event(patches: Patches) -> None:
    """The txns that a server catches up on send no events. Its clients never reconnect, so nothing makes up for it."""

    def send_unless_held(self: Committer, *event: Any) -> None:
        if self.held_writes is None:
            send(self, *event)

    send = patches.set(Committer, "_send_event", send_unless_held)


@_planted("a server that is cut off replies to pings", origin="zkstore 0.5.0", violates={"S3"}, bias=_follower_cut)
def lying_ping(patches: Patches) -> None:
    """The server replied without a lease. Its client believed that it held its locks, while the others expired it."""
    patches.set(Leases, "begin", lambda self, connection, timeout_ms, since_ms: None)


@_released("an old write comes back", violates={"S5"}, bias=_follower_away)
def old_write_returns(patches: Patches) -> None:
    """A server woke from a long pause, and read a write whose client had left. That overwrote a newer value."""
    patches.set(QuorumContact, "_close_if_out_of_touch", lambda self: None)
    _overlook_eof(patches)


@_released("an upgraded session has no lease", violates={"S3"}, bias=_follower_cut)
def upgrade_without_lease(patches: Patches) -> None:
    """A local session got its lease only with the next report. Its server was cut off, and there were two masters."""

    def forget_lease(replica: Any, connection: ClientConnection) -> Any:
        upgraded, connection.lease_ms = upgrade(replica, connection), NEVER_MS
        return upgraded

    upgrade = patches.set(sessions, "upgrade", forget_lease)


@_released(
    "a connect that was given up moves the session", violates={"S4"}, bias=partial(_follower_away, is_local=False)
)
def abandoned_connect(patches: Patches) -> None:
    """A server woke, and resumed a session for a closed socket. That closed the client's connection elsewhere."""
    _overlook_eof(patches)


@_released("reads wait for a quorum before the next ping", violates={"S6"})
def short_lease(patches: Patches) -> None:
    """Requests were held from a quarter of the timeout on. Clients ping only after a third."""

    def begin_short(self: Leases, connection: ClientConnection, timeout_ms: int, since_ms: int) -> None:
        begin(self, connection, timeout_ms * 3 // 4, since_ms)

    begin = patches.set(Leases, "begin", begin_short)


@_released("a silent leader's clients have no time to move", violates={"S2"})
def no_time_to_move(patches: Patches) -> None:
    """Sessions expired on time after a silent leader. Busy kazoo clients, and balanced ones, were still there."""
    patches.set(Expiry, "restart_timeouts", lambda self, at_ms: None)


@_slow(
    "a follower that misses a change of voters renews leases",
    violates={"S3"},
    needs=_misses_change,
    bias=_observers_promoted,
)
def lease_by_old_voters(patches: Patches) -> None:
    """A quorum of the old voters renewed the lease. Meanwhile the new voters agreed to the session's expiry."""
    patches.set(PeerState, "newest_config_version", 0)


@_slow("nobody resumes a session at a late follower", violates={"S7"}, needs=_has(DISTANT))
def repeat_overtakes_leader(patches: Patches) -> None:
    """The other voters confirmed a repeated report. The leader's reply then found none, and it all began again."""

    def repeat_and_forget(self: Leases, voters: Any) -> None:
        repeat(self, voters)
        for ticket in [ticket for ticket, report in self._confirmed.items() if len(report.tickets) > 1]:
            self._newcomers += self._confirmed.pop(ticket).newcomers

    repeat = patches.set(Leases, "repeat", repeat_and_forget)


@_slow("each stall of the leader brings an election", violates={"S9"}, needs=_has(STALLS))
def no_patience(patches: Patches) -> None:
    """Each election restarted all timeouts. So a dead client's lock never went."""
    patches.set(Suspicion, "_be_patient", lambda self: None)


@_slow("a leader that is always late stretches all timeouts", violates={"S8"}, needs=_has(ALWAYS_LATE))
def pauses_add_up(patches: Patches) -> None:
    """Sessions were timed by the running clock. That counted only a small part of each pause."""

    def as_if_long(self: Replica, paused_ms: int, *, is_long: bool) -> None:
        on_paused(self, paused_ms, is_long=True)

    on_paused = patches.set(Replica, "on_paused", as_if_long)


@_slow(
    "a new leader goes by a session's first timeout",
    origin="zkstore 0.9.0",
    violates={"S2"},
    needs=_raises_idle_clients_timeouts,
    bias=changed_timeouts,
)
def raised_timeout_forgotten(patches: Patches) -> None:
    """A reconnect had raised the timeout, so the idle client pinged less often. The leader had restarted since."""
    patches.set(QuorumContact, "_report_changed_timeouts", lambda self: None)


FAILOVER_MUTANTS = (
    doubled_write, lost_event, lying_ping, old_write_returns, upgrade_without_lease, abandoned_connect, short_lease,
    no_time_to_move, lease_by_old_voters, repeat_overtakes_leader, no_patience, pauses_add_up, raised_timeout_forgotten,
)  # fmt: skip
