"""A network for the servers under test, in which packets can be dropped on demand.

Each server gets its own network namespace. One bridge connects them to each other and to the clients outside. To drop
packets, the sender is given a link-layer address that does not exist. That needs no firewall, affects established
connections too, and can cut a single direction. Without permission to create namespaces, the servers share the loopback
interface, and there are no network faults.
"""

import os
from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from tools.crash.nemesis.disk import run_command
from tools.harness.real_runs.faults import BOTH, IN, OUT
from tools.harness.servers.ensemble import ServerNetwork, ServerPorts

CLIENTS: Final = 0
"""Stands for the clients where a server's id is expected."""

_NOBODY: Final = "02:00:00:00:00:99"
_CLIENTS_HOST: Final = 254


class Namespaces(ServerNetwork):
    """One network namespace per server. Creating it raises OSError if this user lacks permission."""

    def __init__(self, servers: Sequence[int]) -> None:
        number = os.getpid()
        self._servers = tuple(servers)
        self._tag = f"zkn{number % 1_000_000}"
        self._subnet = f"10.{200 + number // 256 % 50}.{number % 256}"
        self.hosts = {server_id: self.address(server_id) for server_id in servers}
        self.ports = dict.fromkeys(servers, ServerPorts(2181, 2888, 3888))
        self._blocks: Counter[tuple[int, int]] = Counter()
        self._slowed: set[int] = set()
        try:
            self._make()
        except OSError:
            self.close()
            raise

    def _make(self) -> None:
        bridge = f"{self._tag}b"
        run_command("ip", "link", "add", bridge, "type", "bridge")
        run_command("ip", "addr", "add", f"{self.address(CLIENTS)}/24", "dev", bridge)
        run_command("ip", "link", "set", bridge, "up")
        for server_id in self._servers:
            name, end = self.name(server_id), f"{self._tag}v{server_id}"
            run_command("ip", "netns", "add", name)
            run_command("ip", "link", "add", end, "type", "veth", "peer", "name", "eth0", "netns", name)
            run_command("ip", "link", "set", end, "master", bridge, "up")
            run_command("ip", "-n", name, "addr", "add", f"{self.address(server_id)}/24", "dev", "eth0")
            run_command("ip", "-n", name, "link", "set", "lo", "up")
            run_command("ip", "-n", name, "link", "set", "eth0", "up")

    def name(self, server_id: int) -> str:
        """Return the name of a server's namespace."""
        return f"{self._tag}-{server_id}"

    def address(self, server_id: int) -> str:
        """Return the IP address of a server, or of CLIENTS."""
        return f"{self._subnet}.{server_id or _CLIENTS_HOST}"

    def prefix(self, server_id: int) -> list[str]:
        # `ip netns exec` would also create a mount namespace, which would prevent power cuts.
        return ["nsenter", f"--net=/run/netns/{self.name(server_id)}"]

    def block(self, sender: int, receiver: int) -> None:
        """Drop all packets in this direction. Blocks are counted, and each needs its own `unblock`."""
        self._blocks[sender, receiver] += 1
        if self._blocks[sender, receiver] == 1:
            where = (*self._neighbour(sender, "replace", receiver), "lladdr", _NOBODY, "nud", "permanent")
            run_command(*where, "dev", self._device(sender))

    def cut(self, server_id: int, others: Collection[int], way: str = BOTH) -> list[tuple[int, int]]:
        """Block a server's packets from the others (IN), to them (OUT), or BOTH. Return the blocks."""
        pairs = [(server_id, other) for other in others if way != IN]
        pairs += [(other, server_id) for other in others if way != OUT]
        for pair in pairs:
            self.block(*pair)
        return pairs

    def unblock(self, sender: int, receiver: int) -> None:
        """Remove one block. After the last one, the sender resolves the real address again."""
        self._blocks[sender, receiver] -= 1
        if self._blocks[sender, receiver] == 0:
            run_command(*self._neighbour(sender, "del", receiver), "dev", self._device(sender))

    def _neighbour(self, sender: int, action: str, receiver: int) -> tuple[str, ...]:
        at = () if sender == CLIENTS else ("-n", self.name(sender))
        return ("ip", *at, "neigh", action, self.address(receiver))

    def _device(self, sender: int) -> str:
        return f"{self._tag}b" if sender == CLIENTS else "eth0"

    def slow(self, server_id: int, kbit_s: int) -> None:
        """Limit a server's outgoing bandwidth, or lift the limit with 0. Packets that would wait over 0.5 s are
        dropped.
        """
        discipline = ("dev", "eth0", "root")
        if kbit_s:
            rate = ("tbf", "rate", f"{kbit_s}kbit", "burst", "16kbit", "latency", "500ms")
            run_command(*self.prefix(server_id), "tc", "qdisc", "replace", *discipline, *rate)
            self._slowed.add(server_id)
        elif server_id in self._slowed:
            self._slowed.discard(server_id)
            run_command(*self.prefix(server_id), "tc", "qdisc", "del", *discipline)

    def heal(self) -> None:
        """Lift all blocks and limits."""
        for (sender, receiver), count in self._blocks.items():
            if count > 0:
                self._blocks[sender, receiver] = 1
                self.unblock(sender, receiver)
        for server_id in tuple(self._slowed):
            self.slow(server_id, 0)

    def close(self) -> None:
        """Remove the namespaces and the bridge, also after a setup that failed halfway."""
        for server_id in self._servers:
            with suppress(OSError):  # A namespace lives on while its sockets linger, and would keep this name taken.
                run_command("ip", "link", "del", f"{self._tag}v{server_id}")
            with suppress(OSError):
                run_command("ip", "netns", "del", self.name(server_id))
        with suppress(OSError):
            run_command("ip", "link", "del", f"{self._tag}b")
