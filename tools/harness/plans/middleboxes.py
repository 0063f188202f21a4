"""Plans in which what lies between the servers fails: name servers, proxies and firewalls.

In a case with such a fault, the servers dial as in production: see `sim.world.dialling`.
"""

from random import Random
from typing import Final

from tools.harness.plans import faults as fx
from tools.harness.plans.faults import LEADER, Fault

SLOW_NAMES: Final = "slow name servers"
DEAD_NAMES: Final = "dead name servers"
NEW_ADDRESS: Final = "a new address, and slow name servers"
DEAD_CONNECTIONS: Final = "a proxy keeps dead connections"
HANGING_PROXY: Final = "its proxy accepts and hangs"
FORGETFUL_FIREWALL: Final = "a firewall forgets idle connections"
DEAD_FIRST_ADDRESS: Final = "each name's first address is dead"
PROXIED_FIRST_ADDRESS: Final = "a proxy accepts for each name's dead first address"

KINDS: Final = (
    SLOW_NAMES, DEAD_NAMES, NEW_ADDRESS, DEAD_CONNECTIONS, HANGING_PROXY, FORGETFUL_FIREWALL, DEAD_FIRST_ADDRESS,
    PROXIED_FIRST_ADDRESS,
)  # fmt: skip


def with_elections(fault: fx.Middlebox, sync_ms: int, random: Random) -> list[Fault]:
    """Return the fault, and crashes during it. Such a fault shows only when servers have to find each other again."""
    restart_ms = fault.at_ms + random.randrange(2 * sync_ms)
    restart = fx.Crash(restart_ms, random.choice((LEADER, -1, -2)), random.randrange(10, 200), 1000, False)
    death_ms = random.choice((fault.at_ms + 10, restart_ms + random.randrange(300, 3 * sync_ms)))
    down_ms = 100 if fault.kind == HANGING_PROXY else fault.for_ms  # With that fault, one server is out already.
    death = fx.Crash(death_ms, LEADER, down_ms, 1000, random.random() < 0.3)
    return [fault, death, restart] if random.random() < 0.7 else [fault, death]
