"""The mutants that take a server's heartbeats for its progress."""

from functools import partial

from tools.harness.plans import lasting
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.consensus.leading.leader import Leader
from zkstore.consensus.leading.watchdog import Watchdog


@mutant(
    "a leader that commits nothing is elected again",
    origin="zkstore 0.4.0",
    violates={"I22"},
    seeds_max=20,
    bias=partial(lasting.lasting_fault, kind=lasting.SENDS_NO_LARGE),
)
def stalled_leader_stays(patches: Patches) -> None:
    """The leader's large packets were lost. Its followers joined again and again, which counted as life. When it did
    step down, its uncommitted txns won it the next election.
    """
    patches.set(Leader, "has_failed", False)


@mutant(
    "a follower lags without bound, and serves",
    origin="zkstore 0.4.0",
    violates={"I23"},
    seeds_max=20,
    bias=partial(lasting.lasting_fault, kind=lasting.TRICKLE),
)
def lagging_follower_serves(patches: Patches) -> None:
    """A follower behind a slow link replied to every Ping, however late. Its clients read ever older values."""
    patches.set(Watchdog, "lag_ms", lambda self, handle: 0)


@mutant(
    "the log is purged under a snapshot in transit",
    origin="zkstore 0.4.0",
    violates={"I25"},
    seeds_max=10,
    bias=partial(lasting.lasting_fault, kind=lasting.LONG_CATCH_UP),
)
def endless_catch_up(patches: Patches) -> None:
    """By the time a snapshot had arrived, the txns after it were gone. So the learner got the next snapshot."""
    patches.set(Leader, "needed_zxid", None)


PROGRESS_MUTANTS = (stalled_leader_stays, lagging_follower_serves, endless_catch_up)
