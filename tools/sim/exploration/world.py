"""The model checker's global state, and the transition that one action causes."""

from collections import Counter
from typing import Final, NamedTuple

from tools.sim.exploration.observer import ModelObserver, ObserverState
from tools.sim.exploration.server import DialledLink, Observation, Sent, ServerEvent
from tools.sim.exploration.states import StateCache
from zkstore.protocol.messages import LinkMessage

_END: Final = None
"""Marks the point in a link's queue at which the sender closed the link."""


class ExploredLink(NamedTuple):
    """A link from a learner to a leader. An end's link number becomes 0 when that server closes it."""

    learner: int
    learner_link: int
    leader: int
    leader_link: int
    up: tuple[LinkMessage | None, ...]
    down: tuple[LinkMessage | None, ...]


class EventCounts(NamedTuple):
    """How often each bounded event has happened or, as `Exploration.bounds`, may happen."""

    leads: int = 0
    follows: int = 0
    proposals: int = 0
    crashes: int = 0
    breaks: int = 0
    give_ups: int = 0
    purges: int = 0
    reconfigurations: int = 0
    speed_changes: int = 0
    ticks: int = 0


class WorldState(NamedTuple):
    """The immutable global state. `servers` holds `StateCache` numbers, starting with server 1."""

    servers: tuple[int, ...]
    links: tuple[ExploredLink, ...]
    knowledge: ObserverState
    spent: EventCounts


class Action(NamedTuple):
    """One step. `link` is an index into `WorldState.links`. With `is_lossy`, the messages in flight are lost."""

    kind: str
    server: int
    other: int = 0
    link: int = -1
    is_lossy: bool = False
    message: LinkMessage | None = None
    voters: tuple[int, ...] = ()

    def __str__(self) -> str:
        text = f"server {self.server}: {self.kind}"
        if self.other:
            text += f" {self.other}"
        if self.voters:
            text += f" {', '.join(map(str, self.voters))}"
        if self.is_lossy:
            text += ", losing the messages in flight"
        return text if self.message is None else f"{text}: {self.message!r:.100}"


_METHODS: Final = {
    "receives from": "receive",
    "disk finishes": "write",
    "starts": "boot",
    "leads": "lead",
    "follows": "follow",
    "proposes": "propose",
    "crashes": "crash",
    "gives up": "give_up",
    "disk gets slow": "change_speed",
    "disk gets fast": "change_speed",
    "ticks": "tick",
    "purges": "purge",
    "makes voters of": "reconfigure",
    "loses its link to": "lose",
}


class Transition:
    """Computes the next state. Each kind of action is a method."""

    def __init__(self, cache: StateCache, checks: Counter[str], voters: frozenset[int], state: WorldState) -> None:
        self.cache = cache
        self.checks = checks
        self.servers = list(state.servers)
        self.links = list(state.links)
        self.observer = ModelObserver(voters, state.knowledge)
        self.spent = state.spent
        self._before = state

    def take(self, action: Action) -> WorldState:
        """Return the state after the action. Raises InvariantViolation, or the server's own AssertionError."""
        getattr(self, _METHODS[action.kind])(action)
        return self._state()

    def _state(self) -> WorldState:
        if self.servers != list(self._before.servers):
            summaries = self.cache.summaries
            disks = {server: summaries[number].disk for server, number in enumerate(self.servers, 1)}
            self.observer.check_durability(disks, len(self._before.knowledge.committed))
        return WorldState(
            tuple(self.servers), tuple(sorted(self.links, key=_ends)), self.observer.knowledge, self.spent
        )

    # --- actions ----------------------------------------------------------------------------------

    def receive(self, action: Action) -> None:
        """Deliver the first item in a link's queue: a message, or the close."""
        index, link = action.link, self.links[action.link]
        if link.leader == action.server:
            number, message = link.leader_link, link.up[0]
            self.links[index] = link._replace(up=link.up[1:])
        else:
            number, message = link.learner_link, link.down[0]
            self.links[index] = link._replace(down=link.down[1:])
        if message is _END:
            del self.links[index]
            self._do(action.server, ServerEvent("broke", number))
        else:
            self._do(action.server, ServerEvent("receive", number, message=message))

    def write(self, action: Action) -> None:
        """Complete a disk write."""
        self._do(action.server, ServerEvent("write"))

    def boot(self, action: Action) -> None:
        """Start a server."""
        self._do(action.server, ServerEvent("boot"))

    def lead(self, action: Action) -> None:
        """Make a server decide to lead."""
        self.spent = self.spent._replace(leads=self.spent.leads + 1)
        self._do(action.server, ServerEvent("lead"))

    def follow(self, action: Action) -> None:
        """Make a server decide to follow."""
        self.spent = self.spent._replace(follows=self.spent.follows + 1)
        self._do(action.server, ServerEvent("follow", server_id=action.other))

    def propose(self, action: Action) -> None:
        """Make a leader propose a segment."""
        self.spent = self.spent._replace(proposals=self.spent.proposals + 1)
        self._do(action.server, ServerEvent("propose"))

    def reconfigure(self, action: Action) -> None:
        """Make a leader propose new voters."""
        self.spent = self.spent._replace(reconfigurations=self.spent.reconfigurations + 1)
        self._do(action.server, ServerEvent("propose", voters=action.voters))

    def give_up(self, action: Action) -> None:
        """Make a leader time out."""
        self.spent = self.spent._replace(give_ups=self.spent.give_ups + 1)
        self._do(action.server, ServerEvent("give_up"))

    def purge(self, action: Action) -> None:
        """Make a server purge its log."""
        self.spent = self.spent._replace(purges=self.spent.purges + 1)
        self._do(action.server, ServerEvent("purge"))

    def change_speed(self, action: Action) -> None:
        """Make a disk slow, or fast again."""
        self.spent = self.spent._replace(speed_changes=self.spent.speed_changes + 1)
        self._do(action.server, ServerEvent("change_speed"))

    def tick(self, action: Action) -> None:
        """Make a server do its periodic work."""
        self.spent = self.spent._replace(ticks=self.spent.ticks + 1)
        self._do(action.server, ServerEvent("tick"))

    def crash(self, action: Action) -> None:
        """Crash a server. Its peers see their links to it close."""
        self.spent = self.spent._replace(crashes=self.spent.crashes + 1)
        self._do(action.server, ServerEvent("crash"))
        for link in [link for link in self.links if action.server in (link.learner, link.leader)]:
            self._close(link, action.server, action.is_lossy)

    def lose(self, action: Action) -> None:
        """Break a link at one end. The other end notices later."""
        self.spent = self.spent._replace(breaks=self.spent.breaks + 1)
        link = self.links[action.link]
        number = link.learner_link if link.learner == action.server else link.leader_link
        self._close(link, action.server, action.is_lossy)
        self._do(action.server, ServerEvent("broke", number))

    # --- servers' outputs -----------------------------------------------------------------------------

    def _do(self, server: int, event: ServerEvent) -> None:
        number, out = self.cache.step(self.servers[server - 1], event)
        self.servers[server - 1] = number
        for item in out:
            if isinstance(item, Observation):
                self.checks[item.name] += 1
                getattr(self.observer, item.name)(*item.arguments)
            elif isinstance(item, Sent):
                self._send(server, item)
            else:
                self._connect(server, item)

    def _send(self, server: int, sent: Sent) -> None:
        for index, link in enumerate(self.links):
            if (link.learner, link.learner_link) == (server, sent.link):
                if sent.message is _END:
                    self._close(link, server, False)
                elif link.leader_link:
                    self.links[index] = link._replace(up=(*link.up, sent.message))
                return
            if (link.leader, link.leader_link) == (server, sent.link):
                if sent.message is _END:
                    self._close(link, server, False)
                elif link.learner_link:
                    self.links[index] = link._replace(down=(*link.down, sent.message))
                return

    def _connect(self, server: int, dialled: DialledLink) -> None:
        leader = dialled.server_id
        summary = self.cache.summaries[self.servers[leader - 1]]
        if not summary.is_up:
            self._do(server, ServerEvent("broke", dialled.link))
            return
        number = summary.links + 1
        self.links.append(ExploredLink(server, dialled.link, leader, number, (), ()))
        self._do(leader, ServerEvent("accepted", number))
        self._do(server, ServerEvent("dialled", dialled.link, leader))

    def _close(self, link: ExploredLink, server: int, is_lossy: bool) -> None:
        """Close one end of a link. The other end notices after the messages that are still in flight."""
        index = self.links.index(link)
        if server == link.learner:
            other, in_flight = link.leader_link, () if is_lossy else link.up
            closed = link._replace(learner_link=0, down=(), up=(*in_flight, _END))
        else:
            other, in_flight = link.learner_link, () if is_lossy else link.down
            closed = link._replace(leader_link=0, up=(), down=(*in_flight, _END))
        if other:
            self.links[index] = closed
        else:
            del self.links[index]


def _ends(link: ExploredLink) -> tuple[int, int, int, int]:
    return link.learner, link.learner_link, link.leader, link.leader_link
