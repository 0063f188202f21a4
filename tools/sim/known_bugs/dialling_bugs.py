"""The mutants that keep healthy servers from finding each other."""

from functools import partial

from tools.harness.plans import lasting, middleboxes
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.consensus.dialling import race
from zkstore.consensus.dialling.gossip import GossipState
from zkstore.consensus.dialling.hosts import HostCache, HostEntry

_of_0_4_0 = partial(mutant, origin="zkstore 0.4.0", violates={"I22"}, seeds_max=20)


@_of_0_4_0("a dial waits for its look-up", bias=partial(lasting.lasting_fault, kind=middleboxes.SLOW_NAMES))
def dial_awaits_lookup(patches: Patches) -> None:
    """With the first name server dead, each look-up took longer than a dial may, and its late answer was thrown away.
    Votes passed on the open connections, but nobody could dial the new leader.
    """

    def step(self: race.Race, now_s: float) -> object:
        if now_s >= self._lookups_due_s and not self._errors:
            self.failure = "no answer"
        return None if self.failure else real(self, now_s)

    real = patches.set(race.Race, "step", step)


@_of_0_4_0("a failed look-up leaves no address", bias=partial(lasting.lasting_fault, kind=middleboxes.DEAD_NAMES))
def no_last_good_address(patches: Patches) -> None:
    """Every dial needed a fresh answer. While the name servers were down, no leader followed a stopped one."""
    patches.set(HostCache, "failed", lambda self, host, error: self.entries.update({host: HostEntry((), error)}))
    patches.set(race.Destination, "called_from", lambda self, ip: None)


@_of_0_4_0("gossip has no heartbeat", bias=partial(lasting.lasting_fault, kind=middleboxes.DEAD_CONNECTIONS))
def no_heartbeat(patches: Patches) -> None:
    """Behind a proxy, a dead connection counted as open. Two live servers sent their votes into it for ever."""
    patches.set(GossipState, "_beat", lambda self, connection, health: None)


@_of_0_4_0(
    "a dead address wins every dial", bias=partial(lasting.lasting_fault, kind=middleboxes.PROXIED_FIRST_ADDRESS)
)
def dead_address_wins(patches: Patches) -> None:
    """A proxy accepted for the first address of a name, which was dead. The second address was never tried."""
    patches.set(race.Destination, "prefer", lambda self, target: None)
    patches.set(race.Destination, "demote", lambda self, target: None)


DIALLING_MUTANTS = (dial_awaits_lookup, no_last_good_address, no_heartbeat, dead_address_wins)
