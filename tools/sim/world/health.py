"""Records which servers could work together at each time, judging by their machines, disks and routes."""

from collections import Counter
from collections.abc import Iterator, Set
from typing import Final

from tools.harness.checkers.failover import Period
from tools.sim.world.client_network import ClientNetwork
from tools.sim.world.dialling import DiallingNetwork
from tools.sim.world.node import Node, NodeWorld
from zkstore.protocol.messages import ENROLLED, LOOKING

_SUSPICION_US_MIN: Final = 500_000
_HANDOVER_US: Final = 550_000  # A leader proposes nothing while it waits for a successor, and then gives up.
_RETRANSMISSION_US: Final = 200_000
_SLOW_MESSAGE_US: Final = 2_500_000  # A message keeps the pace that its route had when it was sent.


class Health:
    """The `periods` of one world. Call `look` whenever a fault begins or ends, or a role changes."""

    def __init__(self, world: NodeWorld, clients: ClientNetwork, stalled: Set[int]) -> None:
        """`stalled` holds the servers that stand still only because they are slow."""
        self._stalled = stalled
        self._quiet: tuple[object, int] = None, -1  # what must stay the same, and since when it has
        self.periods: list[Period] = []
        self._world = world
        self._clients = clients
        self._tick_us = world.case.tick_ms * 1000
        self._election_us = max(self._tick_us, _SUSPICION_US_MIN) * 5 // 4
        self._caught_up: set[int] = set()
        self._holding: set[object] = set()
        self._led_us = self._late_until_us = self._unknown_until_us = 0
        self._handover = 0, 0  # its epoch, and when it ends at the latest
        self._poll()

    def on_handover(self) -> None:
        """Count the leader's wait for a successor as part of an election."""
        self._handover = max(self._world.observer.leaders, default=0), self._world.scheduler.now_us + _HANDOVER_US

    def on_fault(self) -> None:
        """Begin the time without a fault again."""
        self._quiet = None, -1

    def _poll(self) -> None:
        self.look()
        self._world.scheduler.call_in(self._tick_us // (1 if self.periods[-1].epoch else 4), self._poll)

    def look(self, hit: int = 0) -> None:
        """Begin a new period if anything has changed. `hit` is a server whose connections are reset just now."""
        world, now_us = self._world, self._world.scheduler.now_us
        nodes, config = world.nodes, world.observer.config
        bad_routes = [pair for pair, route in world.network.routes.items() if not route.is_good]
        running = {one for one, node in nodes.items() if node.host is not None and not node.is_paused and one != hit}
        sound = {one for one in running if one in config.by_id and self._is_sound(nodes[one])}
        while ends := Counter(one for pair in bad_routes if sound.issuperset(pair) for one in pair):
            sound.remove(max(ends, key=lambda one: (ends[one], not nodes[one].leads)))
        epoch = self._note_roles(sound)
        if epoch or (self.periods and self.periods[-1].epoch):
            self._led_us = now_us
        self._note_delays(bad_routes)
        works = now_us - self._led_us <= self._election_us and now_us >= self._unknown_until_us
        blocked, is_late = self._clients.blocked, now_us < self._late_until_us
        reachable = frozenset(running - blocked)
        period = Period(now_us, config, frozenset(self._caught_up), works, epoch, reachable, blocked, is_late)
        period = period._replace(absent=frozenset(self._absent()), silent=frozenset(filter(self._is_silent, nodes)))
        latest_epoch, leader = max(world.observer.leaders.items(), default=(0, 0))
        period = period._replace(latest_epoch=latest_epoch, silent_epoch=latest_epoch * (leader in period.silent))
        period = period._replace(quiet_since_us=self._quiet_since_us())
        if not self.periods or period[1:] != self.periods[-1][1:]:
            self.periods.append(period)

    def _quiet_since_us(self) -> int:
        world, now_us, config = self._world, self._world.scheduler.now_us, self._world.observer.config
        up = {one: node for one, node in world.nodes.items() if one in config.by_id and node.host is not None}
        is_quiet = all(
            self._is_sound(node) and (one in self._stalled or not node.is_paused) for one, node in up.items()
        )
        is_quiet = is_quiet and not any(route.has_fault for route in world.network.routes.values())
        is_quiet = is_quiet and self._can_commit(set(up)) and not self._clients.blocked
        state = config, [(one, node.life) for one, node in up.items()]
        if not is_quiet or now_us < self._unknown_until_us:
            self.on_fault()
        elif state != self._quiet[0]:
            self._quiet = state, now_us
        return self._quiet[1]

    def _can_commit(self, servers: set[int]) -> bool:
        """Return whether these servers are a quorum of the committed members, and of any that they know as pending."""
        hosts = (self._world.nodes[one].host for one in servers)
        pending = (host.peer.state.pending_config for host in hosts if host is not None)
        configs = [self._world.observer.config, *pending]
        return all(config.has_quorum(servers) for config in configs if config is not None)

    def _absent(self) -> Iterator[tuple[int, str]]:
        for one, node in self._world.nodes.items():
            if node.host is not None and not (peer := node.host.peer).state.has_quorum({one}):
                route = self._world.network.routes.get((one, peer.state.leader_id or one))
                reasons = {
                    "paused": node.is_paused,
                    "cut": route and route.blocked,
                    "looking": peer.state.role == LOOKING,
                }
                yield from ((one, why) for why, holds in reasons.items() if holds)

    def _is_silent(self, server_id: int) -> bool:
        node, routes = self._world.nodes[server_id], self._world.network.routes
        is_cut = all(route.blocked for (sender, _), route in routes.items() if sender == server_id)
        return is_cut or node.is_paused or not node.has_power

    def _has_slow_disk(self, node: Node) -> bool:
        condition = node.disk.condition
        is_slow = condition.factor > 1 or condition.stalled_until_us > self._world.scheduler.now_us
        return is_slow or (node.host is not None and node.host.peer.state.disk_wait_ms * 2_000 > self._tick_us)

    def _is_sound(self, node: Node) -> bool:
        disk, condition = node.disk, node.disk.condition
        is_bad = self._has_slow_disk(node) or condition.is_full or condition.is_failing or not disk.trusted
        return not is_bad and disk.log.enrolment == ENROLLED and node.observer is self._world.observer

    def _note_roles(self, sound: set[int]) -> int:
        """Note who has caught up since its last fault. Return the epoch if all those follow one of themselves."""
        world = self._world
        peers = {one: host.peer for one in sound if (host := world.nodes[one].host) is not None}
        epoch = max(world.observer.leaders, default=0)
        serving = {one for one, peer in peers.items() if peer.state.role != LOOKING and peer.state.epoch == epoch}
        is_led = world.observer.leaders.get(epoch) in serving and world.observer.config.has_quorum(serving)
        self._caught_up = (self._caught_up & sound) | (serving if is_led else set())
        is_changing = any(peer.state.pending_config is not None for peer in peers.values())
        is_changing = is_changing or (epoch, world.scheduler.now_us) < self._handover
        return epoch if is_led and serving == self._caught_up and not is_changing else 0

    def _note_delays(self, bad_routes: list[tuple[int, int]]) -> None:
        world, network, now_us = self._world, self._world.network, self._world.scheduler.now_us
        holding = {*bad_routes, *self._clients.blocked, *(node for node in world.nodes.values() if node.is_paused)}
        if self._holding - holding:
            self._late_until_us = max(self._late_until_us, now_us + _RETRANSMISSION_US + self._tick_us)
        self._holding = holding
        for route in (network.routes[pair] for pair in bad_routes):
            if route.is_slow:
                delay_us = max(
                    _SLOW_MESSAGE_US, (route.latency_us + route.jitter_us) * route.slow, network.delay_us_max
                )
                self._late_until_us = max(self._late_until_us, now_us + delay_us)
        if isinstance(network, DiallingNetwork) and network.middleboxes.faults:  # Routes do not show what they break.
            self._unknown_until_us = now_us + 2 * world.case.sync_limit * self._tick_us
