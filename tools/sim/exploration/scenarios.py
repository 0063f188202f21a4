"""The model checker's start states and bounds. Each is a situation in which implementations have had bugs.

A scenario's script is played as written, and the search starts from the resulting state. The release gate searches
each scenario to its end, so keep it below about 500,000 states. One more event can multiply the states by ten.
"""

from typing import Final, NamedTuple

from tools.sim.exploration.explorer import Exploration
from tools.sim.exploration.world import Action, EventCounts, WorldState


class Scenario(NamedTuple):
    """A start state, and bounds on the events that may follow.

    Attributes:
        what: a description for the user.
        script: the actions that lead to the start state.
        bounds: how often each kind of event may happen after that.
        voters: the initial voters, or None for all three servers.
        reconfigurations: the sets of voters that a leader may propose.
    """

    what: str
    script: tuple[Action, ...]
    bounds: EventCounts
    voters: frozenset[int] | None = None
    reconfigurations: tuple[tuple[int, ...], ...] = ()

    def begin(self) -> tuple[Exploration, WorldState]:
        """Play the script, and return the exploration and its start state."""
        exploration = Exploration(voters=self.voters)
        state = exploration.play(exploration.initial_state(), *self.script)
        exploration.bounds, exploration.reconfigurations = self.bounds, self.reconfigurations
        exploration.checks.clear()  # Only the checks of the search count, not those of the script.
        return exploration, state


_UP: Final = tuple(Action("starts", server) for server in (1, 2, 3))
_ESTABLISHED: Final = (*_UP, Action("leads", 3), Action("follows", 1, 3), Action("follows", 2, 3))
_LEFT_BEHIND: Final = (
    *_ESTABLISHED,
    Action("proposes", 3),
    Action("crashes", 1),
    Action("proposes", 3),
    Action("purges", 3),
    Action("starts", 1),
)
_DEPOSED: Final = (
    *_ESTABLISHED,
    Action("proposes", 3),
    # Both learners look for a new leader. The old leader does not know this, and keeps proposing.
    Action("loses its link to", 1, 3, 0, is_lossy=True),
    Action("loses its link to", 2, 3, 0, is_lossy=True),
    Action("proposes", 3),
    Action("leads", 2),
    Action("follows", 1, 2),
)

SCENARIOS: Final = {
    "birth": Scenario(
        "three empty servers become an ensemble", _UP, EventCounts(leads=2, follows=2, proposals=1, give_ups=1)
    ),
    "crash at birth": Scenario(
        "a server crashes while the first epoch is agreed on",
        _UP,
        EventCounts(leads=2, follows=3, crashes=1),
    ),
    "broken link": Scenario(
        "a link breaks during proposals, and is reopened", _ESTABLISHED, EventCounts(proposals=2, breaks=1, follows=1)
    ),
    "new leader": Scenario(
        "a server crashes during a proposal, and another leads",
        _ESTABLISHED,
        EventCounts(proposals=1, crashes=1, leads=1, follows=2),
    ),
    # Letting a leader give up as well makes the state space too large. Random walks cover that case.
    "two new leaders": Scenario(
        "two successive new leaders, each with one follower, after a proposal that only the old leader has",
        (
            *_ESTABLISHED,
            Action("loses its link to", 1, 3, link=0, is_lossy=True),
            Action("loses its link to", 2, 3, link=0, is_lossy=True),
            Action("proposes", 3),
            Action("crashes", 3),
            Action("starts", 3),
        ),
        EventCounts(proposals=1, crashes=1, leads=2, follows=2),
    ),
    "two new leaders of all": Scenario(
        "two successive new leaders during a proposal, and every server may follow",
        _ESTABLISHED,
        EventCounts(proposals=1, crashes=1, leads=2, follows=3),
    ),
    "deposed leader": Scenario(
        "a leader with a proposal of its own comes back to a later epoch",
        _DEPOSED,
        EventCounts(proposals=1, give_ups=1, leads=1, follows=2, crashes=1),
    ),
    "left behind": Scenario(
        "a server that needs a snapshot comes back during a proposal",
        _LEFT_BEHIND,
        EventCounts(proposals=1, follows=2, crashes=1),
    ),
    "left behind twice": Scenario(
        "the log is shortened while a server is brought up to date",
        _LEFT_BEHIND,
        EventCounts(proposals=1, follows=2, breaks=1, purges=1),
    ),
    "slow disk": Scenario(
        "any disk gets slow during a proposal, its server applies that ahead of the disk, and a server crashes",
        _ESTABLISHED,
        EventCounts(proposals=1, speed_changes=1, ticks=1, crashes=1),
    ),
    "slow follower": Scenario(
        "a follower joins again ahead of its disk, with a proposal that only the leader has written",
        (
            *_ESTABLISHED,
            Action("disk gets slow", 1),
            Action("disk gets slow", 2),
            Action("proposes", 3),
            Action("loses its link to", 1, 3, 0),
        ),
        EventCounts(proposals=1, follows=1, crashes=1),
    ),
    "slow leader": Scenario(
        "a leader has applied a txn ahead of its disk, steps down, and joins the next epoch ahead of it",
        (*_ESTABLISHED, Action("disk gets slow", 3), Action("proposes", 3), Action("gives up", 3), Action("leads", 2)),
        EventCounts(follows=2, proposals=1, crashes=1),
    ),
    "one remains": Scenario(
        "the leader becomes the only voter",
        _ESTABLISHED,
        EventCounts(reconfigurations=1, crashes=1, leads=1, follows=2),
        reconfigurations=((3,),),
    ),
    "leader leaves": Scenario(
        "the leader makes the two others the only voters, during a proposal",
        _ESTABLISHED,
        EventCounts(reconfigurations=1, proposals=1, breaks=1, leads=1, follows=2),
        reconfigurations=((1, 2),),
    ),
    "voter replaced": Scenario(
        "one of two voters gives its vote to a third server",
        (*_UP, Action("leads", 2), Action("follows", 1, 2), Action("follows", 3, 2)),
        EventCounts(reconfigurations=1, crashes=1, leads=1, follows=2),
        voters=frozenset({1, 2}),
        reconfigurations=((2, 3),),
    ),
}

WALK: Final = Scenario(
    "every kind of event may happen several times",
    _UP,
    EventCounts(
        leads=30,
        follows=60,
        proposals=20,
        crashes=8,
        breaks=8,
        give_ups=8,
        purges=2,
        reconfigurations=4,
        speed_changes=12,
        ticks=20,
    ),
    reconfigurations=((1, 2), (2, 3), (3,), (1, 2, 3)),
)
"""The scenario for random walks. It is far too large to search exhaustively."""
