"""The mutants that let a forked history harm its ensemble."""

from dataclasses import replace
from functools import partial
from random import Random

from tools.harness.plans import slips, starts
from tools.harness.plans.case import Case
from tools.harness.plans.faults import Partition, Resign, Slip
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.consensus import forks, own_writes
from zkstore.consensus.core import Core
from zkstore.consensus.fork_notices import ForkNotices
from zkstore.consensus.leading.discovery import Discovery
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.peer import Peer


def _trust_epochs(patches: Patches) -> None:
    patches.set(Core, "is_forked_from", lambda *arguments, **options: False)
    patches.set(Leader, "_is_behind", lambda self, other: False)


def _survivor_misses_commits(case: Case, random: Random) -> Case:
    """Cut the survivor off before the others are lost. Unless they commit meanwhile, they simply follow it later."""
    case = slips.erring_operator(case, random, slips.LOST_RETURN)
    [slip] = [fault for fault in case.faults if isinstance(fault, Slip)]
    cut_off = Partition(at_ms=slip.at_ms - 400, for_ms=500, servers=(slip.server,))
    return replace(case, faults=(Resign(slip.at_ms - 500), cut_off, slip))


@mutant(
    "a member that has run standalone wins the next election",
    origin="zkstore 0.4.0",
    violates={"F2", "I5", "I13", "I14"},
    seeds_max=10,
    is_bare=False,
    bias=partial(slips.erring_operator, kind=slips.OLD_LONE_START),
)
def lone_member_wins(patches: Patches) -> None:
    """A member that was started once without its server lines began a higher epoch alone. Back among the others, it
    became their leader, and told them to drop what they had committed meanwhile.
    """
    _trust_epochs(patches)


@mutant(
    "a copy's snapshot replaces the original's tree",
    origin="zkstore 0.4.0",
    violates={"I5"},
    seeds_max=20,
    is_bare=False,
    bias=partial(slips.erring_operator, kind=slips.CLONE),
)
def copy_replaces_original(patches: Patches) -> None:
    """A copy of the disks kept the ensemble's id. Once its log was purged, nothing compared the two histories, and the
    original's servers installed its snapshot.
    """
    _trust_epochs(patches)


@mutant(
    "a restored member unseats the leader",
    origin="zkstore 0.4.0",
    violates={"F2"},
    seeds_max=10,
    is_bare=False,
    bias=partial(slips.erring_operator, kind=slips.RESTORE),
)
def restored_member_unseats(patches: Patches) -> None:
    """A restore skips a thousand epochs. The leader stepped down for that promise, although the member could never
    have joined.
    """
    _trust_epochs(patches)
    patches.set(Discovery, "refusal_reason", lambda self, join: None)


@mutant(
    "lost servers return, and serve beside the survivor",
    origin="zkstore 0.4.0",
    violates={"F3"},
    seeds_max=20,
    is_bare=False,
    bias=_survivor_misses_commits,
)
def lost_servers_go_on(patches: Patches) -> None:
    """The last server of three went on alone. The other two came back, did not learn of that, and formed a quorum, so
    that two trees took writes.
    """
    patches.set(forks, "forced_start", lambda log, other: None)


@mutant(
    "idle servers beat the survivor that has all the writes",
    origin="zkstore 0.5.0",
    violates={"F4"},
    seeds_max=20,
    is_bare=False,
    bias=partial(slips.erring_operator, kind=slips.SPLIT),
)
def stale_pair_wins(patches: Patches) -> None:
    """Two lost servers came back before the survivor, and elected a leader. Nobody asked which side had taken writes,
    so the survivor was told to reset itself.
    """
    patches.set(own_writes, "is_write", lambda txn: False)


@mutant(
    "other spellings of the hosts are taken for a copy",
    origin="zkstore 0.5.0",
    violates={"F1"},
    seeds_max=20,
    is_bare=False,
    bias=partial(slips.erring_operator, kind=slips.MISSED_RECONFIG),
)
def spelling_is_a_fork(patches: Patches) -> None:
    """One server had names where the others had addresses. It refused a member that had missed a reconfig."""
    find = forks.find
    patches.set(forks, "find", lambda own, other: find(own._replace(members_crc=1), other._replace(members_crc=1)))


@mutant(
    "empty voters give way to an observer",
    origin="zkstore 0.7.0",
    violates={"F6", "I21"},
    seeds_max=150,
    is_bare=False,
    bias=starts.random_steps,
)
def voters_yield_to_observer(patches: Patches) -> None:
    """All voters were emptied, and an observer had the old data. Their leader gave way, but the observer could not
    lead. So the server rejoined the others, whose new leader gave way in turn, until nobody served.
    """

    def holder(self: ForkNotices) -> int | None:
        holders = (server_id for server_id, peer in self._state.forked.by_id.items() if peer.has_other_data)
        return next(holders, original(self))

    original = patches.set(ForkNotices, "_holder", holder)


@mutant(
    "a server forces its lines on voters that it refuses",
    origin="zkstore 0.7.0",
    violates={"F5"},
    seeds_max=200,
    is_bare=False,
    bias=starts.random_steps,
)
def refused_voters_seem_dead(patches: Patches) -> None:
    """Two of three servers were removed, and their certificates revoked before that change had committed. The last
    server took them for dead, and went on without the writes that they still acknowledged.
    """
    set_peers = Peer.set_peers
    patches.set(Peer, "set_peers", lambda self, heard=(), **known: set_peers(self, **known))


FORK_MUTANTS = (
    lone_member_wins,
    copy_replaces_original,
    restored_member_unseats,
    lost_servers_go_on,
    stale_pair_wins,
    spelling_is_a_fork,
    voters_yield_to_observer,
    refused_voters_seem_dead,
)
