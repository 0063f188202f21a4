"""The parameters and the result of a run, as plain values that can be saved as JSON."""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from tools.crash.nemesis.timeline import Timeline
from tools.harness.checkers.verdict import Verdict
from tools.harness.plans.faults import to_json
from tools.harness.real_runs import faults as planning
from tools.harness.real_runs.faults import Fault, FaultPace
from zkstore.errors import ConfigError


@dataclass(frozen=True, slots=True)
class NemesisCase:
    """The parameters of a run. They determine everything except timing.

    Attributes:
        servers: the number of servers. One runs standalone.
        for_ms: how long faults are injected.
        kinds: the kinds of faults. Empty means all that this machine allows.
        think_us: a client's mean pause between two recipes.
        timeouts_ms: the session timeouts.
        calm_ms: how long clients continue after the last fault.
        local_sessions: new sessions are local to one server. With `upgrades_sessions`, they become global before
            they own an ephemeral.
        checkpoint_txns, history_bytes_max: server settings. Only a standalone server may purge history.
        pace: the timing of the planned faults.
        in_turn: most faults wait until clients are served again after the previous one.
        forks: start servers from a fork server that has imported everything, where possible.
        plan: the faults, or None to derive them from the seed.
        load: the clients and checks: history, upgrades or recipes. Only the first follows a plan.
        rounds: how often `upgrades` replaces all servers.
        recipes, styles, copies, turns, turns_a_round, apache, version_command: as the flags of `recipes` describe.
    """

    seed: int
    servers: int = 3
    for_ms: int = 20_000
    clients: int = 8
    kinds: tuple[str, ...] = ()
    think_us: int = 60_000
    timeouts_ms: tuple[int, ...] = (2_000, 4_000)
    calm_ms: int = 10_000
    local_sessions: bool = False
    upgrades_sessions: bool = False
    checkpoint_txns: int = 1_000
    history_bytes_max: int = 1 << 40
    pace: FaultPace = field(default_factory=FaultPace)
    in_turn: bool = False
    forks: bool = False
    plan: tuple[Fault, ...] | None = None
    load: str = "history"
    rounds: int = 2
    recipes: tuple[str, ...] = ()
    styles: tuple[str, ...] = ()
    copies: int = 2
    turns: int = 1_000
    turns_a_round: int = 200
    apache: bool = False
    version_command: str | None = None

    def faults(self, kinds: tuple[str, ...]) -> tuple[Fault, ...]:
        """Return the plan of faults. `kinds` are those that this machine allows."""
        if self.plan is not None:
            return self.plan
        return tuple(planning.plan(self.seed, self.servers, self.for_ms, kinds, self.pace)) if kinds else ()

    def with_plan(self, kinds: tuple[str, ...]) -> NemesisCase:
        """Return a copy with an explicit plan."""
        return replace(self, kinds=kinds, plan=self.faults(kinds) if self.load == "history" else None)

    def to_json(self) -> dict[str, Any]:
        """Return the case in the form that `from_json` reads."""
        plan = None if self.plan is None else [to_json(fault) for fault in self.plan]
        return {**asdict(self), "pace": self.pace._asdict(), "plan": plan}

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> NemesisCase:
        """Parse the output of `to_json`. Raise ConfigError if it is invalid."""
        known = {each.name for each in fields(cls)}
        if set(given) - known or "seed" not in given:
            raise ConfigError(f"a case needs a seed, and may only have these fields: {', '.join(sorted(known))}")
        values = dict(given)
        try:
            if values.get("plan") is not None:
                values["plan"] = tuple(map(planning.from_json, values["plan"]))
            if "pace" in values:
                values["pace"] = FaultPace(**{name: tuple(pair) for name, pair in values["pace"].items()})
            for name in ("kinds", "timeouts_ms", "recipes", "styles"):
                if name in values:
                    values[name] = tuple(values[name])
        except (ValueError, TypeError, AttributeError) as error:
            raise ConfigError(f"invalid case: {error}") from None
        return cls(**values)


@dataclass(slots=True)
class NemesisOutcome:
    """The result of a run.

    Attributes:
        kinds: the kinds of faults that were enabled.
        findings: problems other than the verdict's violations.
        epochs: the number of leaders.
        late_us: the clients' worst scheduling delay, which shows how busy the machine was.
        starts: the number of server processes that were started.
        is_judged: False if history was purged before it could be read, so that the run cannot be checked.
        dropped_zxid: the zxid up to which the servers had purged history at the end, or 0.
        stats: the load's own figures.
        left_out: the kinds of faults that are unavailable here.
        drawn: those that the seed chose. A replay and an upgrade leave no choice, and count as having drawn all.
    """

    case: NemesisCase
    kinds: tuple[str, ...]
    findings: list[str] = field(default_factory=list)
    verdict: Verdict | None = None
    struck: dict[str, int] = field(default_factory=dict)
    calls: int = 0
    answers: int = 0
    txns: int = 0
    epochs: int = 0
    late_us: int = 0
    starts: int = 0
    dropped_zxid: int = 0
    is_judged: bool = True
    timeline: Timeline = field(default_factory=Timeline)
    stats: Counter[str] = field(default_factory=Counter)
    left_out: list[str] = field(default_factory=list)
    drawn: set[str] = field(default_factory=set)

    @property
    def problems(self) -> list[str]:
        """All findings and violations, as text."""
        violations = self.verdict.violations if self.verdict is not None else []
        return [*self.findings, *map(str, violations)]

    def to_json(self) -> dict[str, Any]:
        """Return the record that `report` and `--json` use."""
        verdict = self.verdict
        return {
            "seed": self.case.seed,
            "load": self.case.load,
            "servers": self.case.servers,
            "kinds": list(self.kinds),
            "local_sessions": self.case.local_sessions,
            "problems": self.problems,
            "struck": dict(self.struck),
            "stats": dict(self.stats),
            "wanted": [*self.kinds, *self.left_out],
            "drawn": sorted(self.drawn),
            "calls": self.calls,
            "answers": self.answers,
            "txns": self.txns,
            "leaders": self.epochs,
            "late_ms": self.late_us // 1000,
            "starts": self.starts,
            "dropped_zxid": self.dropped_zxid,
            "judged": self.is_judged,
            "checks": verdict.counts if verdict is not None else {},
            "never_checked": verdict.unchecked_rules() if verdict is not None else [],
            "first_answer_ms": verdict.served_us // 1000 if verdict is not None else -1,
            "behind_ms": verdict.behind_us // 1000 if verdict is not None else 0,
            "seen": dict(verdict.seen) if verdict is not None else {},
            "timeline": self.timeline.to_json(),
        }


def write_case(path: Path, outcome: NemesisOutcome) -> None:
    """Save the case that was run, with its plan of faults."""
    case = outcome.case.with_plan(outcome.kinds)
    path.write_text(json.dumps({"case": case.to_json(), "problems": outcome.problems}, indent=1) + "\n")


def read_case(path: Path) -> NemesisCase:
    """Read a case that `write_case` wrote. Raise ConfigError if that fails."""
    try:
        found = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path}: {error}") from None
    if not isinstance(found, dict) or not isinstance(found.get("case"), dict):
        raise ConfigError(f"{path}: not a saved case: it has no 'case' object")
    return NemesisCase.from_json(found["case"])
