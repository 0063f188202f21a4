"""The name servers, proxies and firewalls of a simulated network, with the faults of `plans.middleboxes`."""

from collections import Counter
from random import Random
from typing import Final

from tools.harness.plans import middleboxes as kinds
from tools.harness.plans.faults import Middlebox
from tools.sim.world.clock import Scheduler
from tools.sim.world.network import SimulatedLink

_LOOKUP_US: Final = 500
_NAME_SERVER_TIMEOUT_US: Final = 5_000_000


class Middleboxes:
    """Says what becomes of a look-up, a dial and a message. `idle_us` is how long a forgetful firewall remembers.

    Attributes:
        faults: those in force, each with the id of its server.
    """

    def __init__(self, scheduler: Scheduler, random: Random, idle_us: int) -> None:
        self.faults: list[Middlebox] = []
        self._scheduler = scheduler
        self._random = random
        self._idle_us = idle_us
        self._moves: Counter[int] = Counter()
        self._dead: set[SimulatedLink] = set()
        self._used_us: dict[SimulatedLink, int] = {}

    def begin(self, fault: Middlebox, wires: list[SimulatedLink]) -> None:
        """Put a fault in force. Those of the open `wires` that it kills stay dead for good."""
        self.faults.append(fault)
        if fault.kind in (kinds.NEW_ADDRESS, kinds.HANGING_PROXY):
            self._moves[fault.server] += fault.kind == kinds.NEW_ADDRESS
            self._dead.update(wire for wire in wires if any(end.server_id == fault.server for end in wire.endpoints))
        elif fault.kind == kinds.DEAD_CONNECTIONS:
            share = self._random.choice((0.5, 1))
            self._dead.update(wire for wire in wires if self._random.random() < share)

    def ip_of(self, server_id: int) -> str:
        """Return the address that a server has now."""
        return f"10.0.{self._moves[server_id]}.{server_id}"

    def look_up(self, server_id: int) -> tuple[int, list[str]]:
        """Return how many microseconds the look-up of a server's name takes, and its addresses, if any."""
        if self._has(kinds.DEAD_NAMES):
            return self._random.choice((_LOOKUP_US, 4 * _NAME_SERVER_TIMEOUT_US)), []
        dead = [f"10.1.0.{server_id}"] if self._has(kinds.DEAD_FIRST_ADDRESS, kinds.PROXIED_FIRST_ADDRESS) else []
        is_slow = self._has(kinds.SLOW_NAMES, kinds.NEW_ADDRESS)
        return _NAME_SERVER_TIMEOUT_US if is_slow else _LOOKUP_US, [*dead, self.ip_of(server_id)]

    def accepts_and_hangs(self, caller: int, called: int, ip: str) -> bool:
        """Return whether a proxy takes this dial, and passes nothing on."""
        if ip != self.ip_of(called):
            return self._has(kinds.PROXIED_FIRST_ADDRESS)
        return any(fault.kind == kinds.HANGING_PROXY and fault.server in (caller, called) for fault in self.faults)

    def passes(self, wire: SimulatedLink) -> bool:
        """Return whether what is sent on a connection now gets through. If not, neither end is told."""
        now_us = self._scheduler.now_us
        if now_us - self._used_us.get(wire, now_us) > self._idle_us and self._has(kinds.FORGETFUL_FIREWALL):
            self._dead.add(wire)
        self._used_us[wire] = now_us
        return wire not in self._dead

    def _has(self, *wanted: str) -> bool:
        return any(fault.kind in wanted for fault in self.faults)
