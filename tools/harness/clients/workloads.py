"""A seeded, realistic mix of client behaviour: identities, the choice of recipes, and client-side faults.

Each actor has one client at a time, and runs recipes one after another with pauses between them. Sometimes it moves to
another server, with or without closing the old connection, or it stops so that its session has to expire.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate
from random import Random
from typing import Any, Final

from tools.harness.checkers.expected_replies import NODE_EXISTS
from tools.harness.checkers.history import Call, RunHistory
from tools.harness.clients import history_reads, reconfig, team
from tools.harness.clients.bulk import bulk
from tools.harness.clients.client import ClientSettings, ClientState, ClientWorld, RecordingClient
from tools.harness.clients.keeper import KEEPER_RECIPES
from tools.harness.clients.recipes import (
    CREDENTIALS,
    RECIPES,
    ROOTS,
    Recipe,
    Request,
    Step,
    Wait,
    WaitForEvent,
    big_values,
    create,
    get,
    path_request,
    probe_unreadable_znode,
    sync_then_read,
)
from tools.harness.habits import LIBRARIES
from zkstore.protocol.keeper import FEATURE_FLAGS
from zkstore.protocol.opcodes import CreateMode, Opcode

_REPEATS_XIDS: Final = 0.3
_GREEDY_THINK_US: Final = 500_000
_CHOICES: Final = [recipe for recipe, _ in RECIPES]
_IDLE: Final = 15
_IDLE_ACTORS: Final = (1, 2)
_ZXIDS_KEPT: Final = 200
_PROBE_PROBABILITY: Final = 0.3
_EMPHASIS: Final = (0, 1, 1, 5)


class Actor:
    """A simulated application that runs recipes. It implements `client.ClientListener`.

    `think_us` is the mean pause between recipes, and `weights` are the recipes' cumulative weights.

    Attributes:
        idle_until_us: it begins no recipe, and goes on with none that sleeps, before this time.
        patience_us: if set, it is restarted when a request takes longer, and leaves its session behind.
    """

    hop_probability = 0.04
    vanish_probability = 0.01
    restart_us_max = 2_000_000
    idle_until_us = patience_us = 0

    def __init__(
        self,
        world: ClientWorld,
        history: RunHistory,
        random: Random,
        servers: Sequence[int],
        settings: ClientSettings,
        think_us: int,
        weights: Sequence[int],
    ) -> None:
        self._world = world
        self._random = random
        self._servers = servers
        self._settings = settings
        self._make_client = partial(RecordingClient, world, history, random, servers, self, settings)
        self._think_us = think_us
        self._weights = weights
        self._recipe: Recipe | None = None
        self._replies: list[Call] = []
        self._due = 0
        self._awaits = False
        self._turn = 0
        self._resting = False
        self.client = self._make_client()

    def start(self) -> None:
        """Start the client."""
        self.client.start()

    def rest(self) -> None:
        """Start no more recipes, but keep the connection alive. End a connect that its library would never give up."""
        self._resting = True
        if self.client.state == ClientState.CONNECTING and self._settings.habits.connect:
            self.client.reconnect()

    def die(self, *, quietly: bool) -> None:
        """Leave the session to expire, and start a new one later. With `quietly`, the machine dies too."""
        self.client.stop(quietly=quietly)
        self.expired()

    def final_read(self) -> bool:
        """Send a final sync and read, which flush all pending watch events. Return False if not connected."""
        if not self.client.is_connected:
            return False
        self._abandon()
        self._go(self._final_read())
        return True

    def _final_read(self) -> Recipe:
        yield (path_request(Opcode.SYNC, b"/"), path_request(Opcode.GET_ALL_CHILDREN_NUMBER, b"/"))

    # --- client callbacks -----------------------------------------------------------------------------

    def connected(self) -> None:
        """Start the next recipe after a short delay."""
        self._abandon()
        self._later(self._random.randrange(1_000, 1 + max(2_000, self._think_us)))

    def replied(self, call: Call) -> None:
        """Resume the recipe once all its replies have arrived."""
        if self._recipe is None:
            return
        self._replies.append(call)
        if len(self._replies) == self._due:
            replies, self._replies = self._replies, []
            self._advance(replies)

    def notified(self, event_type: int, path: bytes) -> None:
        """Resume the recipe if it is waiting for a watch event."""
        if self._awaits:
            self._turn += 1
            self._advance([])

    def lost(self) -> None:
        """Abandon the recipe."""
        self._abandon()

    def expired(self) -> None:
        """Abandon the recipe, and start a new session after a random delay."""
        self._abandon()
        if not self._resting:
            self._world.call_at(self._world.now_us + self._random.randrange(self.restart_us_max), self._renew)

    def _renew(self) -> None:
        if not self._resting:
            self.client = self._make_client()
            self.client.start()

    # --- running recipes ------------------------------------------------------------------------------

    def _abandon(self) -> None:
        self._turn += 1
        self._awaits = False
        self._replies = []
        recipe, self._recipe = self._recipe, None
        if recipe is not None:
            recipe.close()

    def _later(self, delay_us: int) -> None:
        self._turn += 1
        turn = self._turn

        def go_on() -> None:
            if turn == self._turn and self.client.is_connected:
                self._take_turn()

        self._world.call_at(self._world.now_us + delay_us, go_on)

    def _take_turn(self) -> None:
        """Resume the recipe after a wait, or choose what to do next."""
        if (idle_us := self.idle_until_us - self._world.now_us) > 0:
            self._later(idle_us + self._random.randrange(self._think_us))
            return
        if self._recipe is not None:
            self._awaits = False
            self._advance([])
            return
        if self._resting:
            return
        chance = self._random.random()
        if chance < self.hop_probability:
            self.client.hop(quietly=chance < self.hop_probability / 2)
        elif chance < self.hop_probability + self.vanish_probability:
            self.die(quietly=self._random.random() < 0.5)
        else:
            self._go(self._choose())

    def _choose(self) -> Recipe:
        (choice,) = self._random.choices(_CHOICES, cum_weights=self._weights)
        return choice(self._random)

    def _go(self, recipe: Recipe) -> None:
        self._recipe = recipe
        self._take(next(recipe))

    def _advance(self, replies: list[Call]) -> None:
        self._awaits = False
        recipe = self._recipe
        assert recipe is not None, "nothing is under way"
        try:
            step = recipe.send(replies)
        except StopIteration:
            self._recipe = None
            self._later(int(self._random.expovariate(1 / self._think_us)) + 1)
        else:
            self._take(step)

    def _take(self, step: Step) -> None:
        if isinstance(step, Wait):
            self._later(step.us)
        elif isinstance(step, WaitForEvent):
            self._later(step.us)
            self._awaits = True
        elif not step:
            self._advance([])
        else:
            self._due = len(step)
            self._send(step)
            if self.patience_us:
                self._world.call_at(self._world.now_us + self.patience_us, partial(self._give_up, self._replies))

    def _give_up(self, replies: list[Call]) -> None:
        if replies is self._replies:  # Each step collects its replies in a new list.
            self.die(quietly=False)

    def _send(self, requests: Sequence[Request]) -> None:
        for opcode, record in requests:
            self.client.request(opcode, record)


class RootCreator(Actor):
    """An actor that first creates the recipes' root znodes, retrying until they exist."""

    _has_created_roots = False

    def connected(self) -> None:
        """Create the roots before running any recipe."""
        super().connected()
        if not self._has_created_roots:
            self._abandon()
            self._go(self._create_roots())

    def _create_roots(self) -> Recipe:
        done = yield tuple(create(root) for root in ROOTS)
        self._has_created_roots = {call.code for call in done} <= {0, NODE_EXISTS}


class Operator(Actor):
    """An actor that only reconfigures the ensemble."""

    def _choose(self) -> Recipe:
        return reconfig.random_reconfig(self._servers, self._random)


class Master(Actor):
    """An actor that takes an ephemeral znode, only pings for longer than its timeout, and is then restarted."""

    restart_us_max = 200_000

    def connected(self) -> None:
        """Stay until the recipe has run."""
        self.vanish_probability = 0
        super().connected()

    def _choose(self) -> Recipe:
        path = b"/master%d" % self._random.randrange(2)
        yield (create(path, flags=CreateMode.EPHEMERAL),)
        yield Wait(self._settings.timeout_ms * self._random.randrange(1_300, 2_000))
        yield (get(Opcode.EXISTS, path),)
        self.vanish_probability = 1


class GreedyActor(Actor):
    """An actor that only does work in bulk, and often disappears with all that it holds."""

    vanish_probability = 0.15

    def _choose(self) -> Recipe:
        return bulk(self._random)

    def _send(self, requests: Sequence[Request]) -> None:
        self.client.request_in_burst(requests)


class HistoryProber(Actor):
    """An actor that tries to read what ACLs hide from it: past versions of znodes, and the changes since."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._zxids: list[int] = []
        self._is_super = self._settings.credential == reconfig.CREDENTIAL

    def replied(self, call: Call) -> None:
        """Remember the reply's zxid as a target for history reads."""
        if call.zxid > 0:
            self._zxids.append(call.zxid)
            del self._zxids[:-_ZXIDS_KEPT]
        super().replied(call)

    def _choose(self) -> Recipe:
        if not self._is_super and self._random.random() < _PROBE_PROBABILITY:
            return probe_unreadable_znode(self._random, self._zxids)
        return history_reads.read_history(self._random, self._zxids, only_looks=self._is_super)


class KeeperUser(Actor):
    """An actor that reads Keeper's feature flags on each connection, and uses the features if they are announced."""

    _has_features = False

    def connected(self) -> None:
        """Read the flags before running any recipe."""
        self._abandon()
        self._go(self._read_flags())

    def _read_flags(self) -> Recipe:
        (found,) = yield (get(Opcode.GET_DATA, FEATURE_FLAGS),)
        self._has_features = not found.code

    def _choose(self) -> Recipe:
        return self._random.choice(KEEPER_RECIPES)(self._random) if self._has_features else super()._choose()


class TeamFounder(Actor):
    """An actor of the super user that creates the team's role, and then only pings."""

    _has_created_role = False

    def _choose(self) -> Recipe:
        if self._has_created_role:
            yield Wait(_GREEDY_THINK_US)
        else:
            done = yield team.FOUNDING
            self._has_created_role = {call.code for call in done} <= {0, NODE_EXISTS}


class TeamManager(Actor):
    """An actor that changes the members of the team's role."""

    def _choose(self) -> Recipe:
        return team.change_members(self._random)


class TeamMember(KeeperUser):
    """An actor that works on the team's znodes, whether or not it is a member just now."""

    def _choose(self) -> Recipe:
        return team.work(self._random, has_keeper_features=self._has_features)


class Workload:
    """A set of actors. Each has its own random generator, so that one actor's choices do not affect another's.

    Half of the runs skew the recipes' weights, because many clients doing the same thing find bugs that an even mix
    misses. Some actors read only rarely, so their server may fall behind while they are idle. With `is_small`, no actor
    writes large values, which could fill a disk budget on their own. With a `balancer`, which picks a server that seems
    ready, the clients have the habits of all libraries, and some know only its address, or one name for all servers.
    """

    def __init__(
        self,
        world: ClientWorld,
        history: RunHistory,
        random: Random,
        servers: Sequence[int],
        *,
        count: int,
        timeouts_ms: Sequence[int],
        think_us: int,
        are_loyal: bool = False,
        has_operator: bool = False,
        historians: int = 0,
        keeper_users: int = 0,
        greedy_clients: int = 0,
        has_team: bool = False,
        masters: int = 0,
        is_small: bool = False,
        balancer: Callable[[Random], int] | None = None,
    ) -> None:
        weights = [weight for _, weight in RECIPES]
        if random.random() < 0.5:
            weights = [weight * random.choice(_EMPHASIS) + 1 for weight in weights]
        if is_small:
            weights = [
                weight * (recipe is not big_values) for weight, (recipe, _) in zip(weights, RECIPES, strict=True)
            ]
        added_up = list(accumulate(weights))
        self._world, self._history = world, history
        idle = [weight * (recipe is sync_then_read) for recipe, weight in RECIPES]
        rarely = list(accumulate(idle))
        self.actors: list[Actor] = []

        def resolve(chance: Random) -> int:
            """Pick any server, as DNS does. In the end, the operator has deleted the records of those that are gone."""
            return balancer(chance) if balancer and history.rested_us >= 0 else chance.choice(servers)

        def add(kind: type[Actor], logins: Sequence[bytes | None], think_us: int, mix: list[int] = added_up) -> None:
            timeout_ms = min(timeouts_ms) if kind is Master else random.choice(timeouts_ms)
            settings = ClientSettings(timeout_ms, random.choice(logins), are_loyal)
            if balancer is not None:
                settings = settings._replace(
                    repeats_xids=random.random() < _REPEATS_XIDS,
                    habits=random.choice(LIBRARIES),
                    one_address=random.choice((None, None, None, balancer, resolve)),
                )
            self.actors.append(kind(world, history, Random(random.getrandbits(64)), servers, settings, think_us, mix))
            self.actors[-1].patience_us = random.choice((0, 300 * timeout_ms)) if balancer and kind is Actor else 0

        for number in range(count):
            if number in _IDLE_ACTORS:
                add(Actor, CREDENTIALS, think_us * _IDLE, rarely)
                self.actors[-1].hop_probability *= _IDLE  # It moves as often as the others do.
            else:
                add(Actor if number else RootCreator, CREDENTIALS, think_us)
        for _ in range(masters):
            add(Master, CREDENTIALS, think_us)
        if has_operator:
            add(Operator, (reconfig.CREDENTIAL,), think_us)
        for _ in range(historians):
            add(HistoryProber, (*CREDENTIALS, reconfig.CREDENTIAL), think_us)
        for _ in range(keeper_users):
            add(KeeperUser, CREDENTIALS, think_us)
        for _ in range(greedy_clients):
            add(GreedyActor, CREDENTIALS, _GREEDY_THINK_US)
        if has_team:
            add(TeamFounder, (reconfig.CREDENTIAL,), think_us)
            add(TeamManager, (team.MANAGER,), think_us)
            for credential in team.MEMBERS * 2:
                add(TeamMember, (credential,), think_us)

    def start(self) -> None:
        """Start all actors."""
        for actor in self.actors:
            actor.start()

    def rest(self) -> None:
        """Make all actors stop starting recipes."""
        self._history.rested(self._world.now_us)
        for actor in self.actors:
            actor.rest()

    def pause(self, until_us: int) -> None:
        """Make all actors idle until then."""
        for actor in self.actors:
            actor.idle_until_us = max(actor.idle_until_us, until_us)

    def are_all_connected(self) -> bool:
        """Return whether every client with a live session is connected."""
        return all(actor.client.state in (ClientState.CONNECTED, ClientState.CLOSED) for actor in self.actors)

    def final_read(self) -> int:
        """Send a final sync and read from all clients, and return their number. Each live session must be connected."""
        present = [actor.final_read() for actor in self.actors]
        for actor, is_there in zip(self.actors, present, strict=True):
            client = actor.client
            if not is_there and client.state != ClientState.CLOSED:
                text = f"the client of session {client.session_id:#x} finds no server"
                self._history.violate("answers at last", client.last_zxid, text)
        return sum(present)
