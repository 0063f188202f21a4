"""Searches every history of one session's lease, on the real `Leases` and `Expiry` of three voters and an observer.

Time passes in steps of half a tick, and no server has to act in a step. So any server may pause at any point, for any
time. Each message arrives at once, is lost, or is delayed. Elections are left out: any voter may check the session as
if it led, which covers each change of leader, and a former leader that has not noticed one.

In a change of voters, the observer replaces voter 2, or the weights change. The servers hear of that one by one, at any
time, and the client's server last. Only server 3 checks then: a leader that has missed the change can commit nothing.
"""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from tools.sim.exploration.explorer import ExplorationReport
from tools.sim.exploration.search import breadth_first
from zkstore.consensus.settings import PeerSettings
from zkstore.model.sessions import SessionRecord
from zkstore.protocol.messages import LOOKING, LeaseMessage, Touch
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leases.expiry import Expiry
from zkstore.replica.leases.renewal import Leases
from zkstore.replica.quorum_contact import QuorumContact
from zkstore.replica.settings import ReplicaSettings

_SESSION_ID: Final = 7
_STEP_MS: Final = 1_000
_TIMEOUT_MS: Final = 3_000
_VOTERS: Final = frozenset({1, 2, 3})
_WEIGHTS: Final = (0, 1, 1, 1)
_CHANGE: Final = (("log", 3), ("log", 0), ("log", 2), ("commit", 3), ("log", 1), ("commit", 1))

_Event = tuple[Any, ...]  # a method of `_Server`, and its arguments
_Letter = tuple[int, int, LeaseMessage]  # receiver, sender, message


class LeaseScenario(NamedTuple):
    """The client's server, and how often each action may happen. Server 0 is the observer."""

    server_id: int
    wait: int = 5
    ping: int = 1
    check: int = 1
    delay: int = 1
    repeat: int = 0
    restart: int = 0
    recover: int = 0
    change: int = -1  # the steps of a change of voters that are left, or -1 for no change
    new_weights: tuple[int, ...] = _WEIGHTS


LEASE_SCENARIOS: Final = {
    "lease at a voter": LeaseScenario(1, ping=2),
    "lease and two leaders": LeaseScenario(1, check=2),
    "lease at an observer": LeaseScenario(0, wait=4, repeat=1),
    "lease and a restart": LeaseScenario(1, wait=4, restart=1, recover=1),
    "observer's lease and a restart": LeaseScenario(0, wait=4, restart=1, recover=1),
    "lease and a change of voters": LeaseScenario(1, change=len(_CHANGE), new_weights=(1, 1, 0, 1)),
    "lease and a change of weights": LeaseScenario(1, change=len(_CHANGE), new_weights=(0, 1, 1, 3)),
}


class _Server:
    """One process: just enough of a `LeaseHost`, of `Voters`, and for `QuorumContact.refresh`."""

    def __init__(self: Any, server_id: int, now_ms: int, has_client: bool) -> None:
        self.now_ms = self.time_ms = now_ms
        self.settings = ReplicaSettings(server_id=server_id)
        self.tree = SimpleNamespace(sessions={_SESSION_ID: SessionRecord(_TIMEOUT_MS, b"")})
        self.state = SimpleNamespace(
            voters=_VOTERS,
            promised_epoch=1,
            has_quorum=lambda ids: all(2 * sum(each[one] for one in ids) > sum(each) for each in self.deciding),
            config=SimpleNamespace(by_id=_VOTERS, quorums=_WEIGHTS),
            newest_config_version=0,
            keeps_connections=True,
            role=LOOKING,
            epoch=1,
            settings=PeerSettings(server_id),
        )
        vars(self).update(by_session={}, touched={}, tracker=None, out=[], has_expired=False, deciding=(_WEIGHTS,))
        self.running_ms, self.send_on_links = lambda: self.now_ms, lambda message: None
        self.leases = self.keep_alive = self._leases = Leases(self, Expiry(self))
        self._replica, self._voters, self._quorums = self, _VOTERS, _WEIGHTS
        if has_client:
            connection = ClientConnection(("::1", 0), {}, lambda _: self.by_session.clear(), 0, self, 0)
            self.by_session[_SESSION_ID], connection.timeout_ms = connection, _TIMEOUT_MS
            self.leases.start()

    def send_to_voters(self: Any, message: LeaseMessage) -> None:
        own_id = self.settings.server_id
        self.out += [(each, own_id, message) for each in sorted(self.state.voters - {own_id})]

    def log(self: Any) -> None:
        self.state.newest_config_version = 1
        self._decide_by(_WEIGHTS, self.new_weights)

    def commit(self: Any) -> None:
        self._decide_by(self.new_weights)

    def _decide_by(self: Any, *deciding: tuple[int, ...]) -> None:
        self.deciding, self.state.config.quorums = deciding, deciding[0]
        self.state.voters = frozenset(one for each in deciding for one, weight in enumerate(each) if weight)
        QuorumContact.refresh(self)

    def ping(self: Any) -> None:
        self.leases.tell_voters(_SESSION_ID)
        self.leases.send(self, self.now_ms)

    def repeat(self: Any) -> None:
        self.leases.repeat(self)

    def check(self: Any) -> None:
        self.leases.expiry_wait_ms(_SESSION_ID)
        self.leases.expiry.check_overdue(self)

    def expire(self: Any) -> None:
        self.has_expired = self.has_expired or not self.leases.expiry_wait_ms(_SESSION_ID)
        self.leases.expiry.overdue.clear()

    def recover(self: Any) -> None:
        self.leases.expiry.ask_for_grants(self)

    def receive(self: Any, sender: int, message: LeaseMessage) -> None:
        if (reply := self.leases.on_gossip(self, sender, message)) is not None:
            self.out.append((sender, self.settings.server_id, reply))


class _Process(NamedTuple):
    """A state of one server, with the events that lead there."""

    start: tuple[int, int, bool]
    events: tuple[tuple[int, _Event], ...]
    lease_ms: int | None
    has_expired: bool


class _State(NamedTuple):
    left: LeaseScenario
    processes: tuple[int, ...]
    now_ms: int = 0
    sent: tuple[_Letter, ...] = ()
    delayed: tuple[_Letter, ...] = ()


class LeaseSearch:
    """Checks S3: when the session expires, its client's lease has been over for two thirds of the timeout."""

    def __init__(self) -> None:
        self.report = ExplorationReport()
        self._new_weights: tuple[int, ...] = _WEIGHTS
        self._processes: list[_Process] = []
        self._numbers: dict[str, int] = {}
        self._steps: dict[tuple[int, int, _Event], tuple[int, tuple[_Letter, ...]]] = {}

    def run(self, scenario: LeaseScenario, states_max: int) -> ExplorationReport:
        """Search from a new session."""
        self._new_weights = scenario.new_weights
        processes = tuple(self._replay((each, 0, each == scenario.server_id), ())[0] for each in range(4))
        breadth_first(self.report, _State(scenario, processes), self._actions, self._after, states_max=states_max)
        self.report.server_states = len(self._processes)
        return self.report

    def _actions(self, state: _State) -> Iterator[tuple[str, Any]]:
        holder, steps = state.left.server_id, state.left.change
        if state.sent:
            # The loss of any other message could only shorten the lease, or postpone the expiry.
            kinds = ("receive", "delay", "lose") if isinstance(state.sent[0][2], Touch) else ("receive", "delay")
            actions: list[tuple[str, Any]] = [(kind, state.sent[0]) for kind in kinds]
        else:
            actions = [("wait", state.now_ms + _STEP_MS), ("ping", holder), ("repeat", holder)]
            actions += [(kind, each) for kind in ("check", "expire") for each in (_VOTERS if steps < 0 else (3,))]
            actions += [_CHANGE[-steps]] if steps > 0 else []
            actions += [("receive", each) for each in state.delayed]
            actions.append(("restart" if state.left.restart else "recover", 2))
        return (action for action in actions if getattr(state.left, action[0], 1))

    def _after(self, state: _State, action: tuple[str, Any]) -> _State:
        (kind, what), (left, processes, now_ms, sent, delayed) = action, state
        counted = "change" if action in _CHANGE else kind
        left = left._replace(**{counted: getattr(left, counted) - 1}) if counted in left._fields else left
        if kind == "wait":
            return state._replace(left=left, now_ms=what)
        if kind in ("lose", "delay"):
            return state._replace(left=left, sent=sent[1:], delayed=delayed + (what,) * (kind == "delay"))
        server_id, event = (what[0], (kind, *what[1:])) if kind == "receive" else (what, (kind,))
        if (key := (processes[server_id], now_ms, event)) not in self._steps:
            start, events, *_ = self._processes[key[0]]
            history = ((server_id, now_ms, False), ()) if kind == "restart" else (start, (*events, key[1:]))
            self._steps[key] = self._replay(*history)
        number, out = self._steps[key]
        if kind != "receive" and number == key[0] and not out:
            return state
        processes = (*processes[:server_id], number, *processes[server_id + 1 :])
        if any(self._processes[each].has_expired for each in processes):
            lease_ms = self._processes[processes[left.server_id]].lease_ms
            self.report.checks["S3"] += lease_ms is not None
            assert lease_ms is None or lease_ms + 2 * _TIMEOUT_MS // 3 <= now_ms, f"S3: the lease lasts to {lease_ms}"
        return _State(left, processes, now_ms, sent[1:] + out, tuple(each for each in delayed if each != what))

    def _replay(
        self, start: tuple[int, int, bool], events: tuple[tuple[int, _Event], ...]
    ) -> tuple[int, tuple[_Letter, ...]]:
        """Return the number of the state after these events, and what the last one has sent."""
        server: Any = _Server(*start)
        server.new_weights = self._new_weights
        for now_ms, (kind, *arguments) in events:
            server.now_ms, server.out = now_ms, []
            getattr(server, kind)(*arguments)
        leases, lease_ms = server.leases, next((each.lease_ms for each in server.by_session.values()), None)
        parts = vars(leases.expiry) | {"_replica": None}, leases._reports, leases._tickets, leases._due_ms
        key = repr((start, parts, server.touched, lease_ms, server.has_expired, server.deciding))
        if key not in self._numbers:
            self._numbers[key] = len(self._processes)
            self._processes.append(_Process(start, events, lease_ms, server.has_expired))
        return self._numbers[key], tuple(server.out)
