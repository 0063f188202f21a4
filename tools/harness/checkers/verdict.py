"""What came of checking a run: rules broken, and how often each rule was looked at.

A rule that was never looked at proves nothing, so the counts stand beside the violations.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, NamedTuple

RULES: Final = {
    "agreement": "all servers apply the same segments, each after the one before it (I3, I5, I8, I9)",
    "digests": "equal zxid, equal digest, on all servers and in the replay (I15)",
    "survival": "a write answered with success is in the history, at the zxid of its answer (I4)",
    "real time": "a write is after everything that any client was shown before it was asked",
    "at most once": "a request is applied once or never, and only one that was asked, as it was asked (I6)",
    "request order": "a session's writes are applied in the order of its requests, without gaps",
    "answer order": "answers come in the order of the requests (I19)",
    "writes": "a write succeeds or fails as the tree before it says, and is answered so",
    "multi": "a multi does all or nothing at one zxid",
    "reads": "a read equals the tree at the zxid of its answer",
    "past": "of the past, a server tells who asks what they may read then and today, and super everything",
    "monotonic reads": "the zxids that a session is shown never go back (I19)",
    "monotonic over servers": "nor do they when it comes back to another server (I19)",
    "sync": "a sync is after everything that any client was shown before it was asked",
    "watch events": "a watch event comes once, in order, before any answer that shows its cause (I20)",
    "restored watches": "setWatches tells at once what was missed, and nothing of a znode that is closed to the client",
    "ephemerals": "an ephemeral lives exactly as long as its session (I17)",
    "sequences": "sequence numbers are unique and increase under one parent, until they are used up",
    "sessions": "a session has one client, begins once, and does nothing before and after its life (I17)",
    "expiry not early": "no session ends while its client keeps in touch (R14)",
    "expiry at last": "the session of a silent client ends (I21)",
    "timeliness": "a server that answers knows of everything that is older than a bound",
    "service at last": "some time after the last fault, writes are answered (I21)",
    "answers at last": "who stays connected when all is well is answered, and everybody finds a server (I21)",
    "bounds": "every queue stays within its bound",
    "final state": "at the end all servers hold everything that was acknowledged, and the same (I4, I15, I21)",
}
"""Every rule by its name, with the invariants that it checks (`consensus.invariants`)."""

RECIPE_RULES: Final = {
    "one holder": "no more programs believe that they hold it than the recipe allows",
    "belief": "a program believes that it holds only while its znode stands, in its own session",
    "cancelled": "in a process that runs, the body has ended before its znode does",
    "fences": "a holder's fence is above those of all earlier holders that it excludes",
    "guarded writes": "a guarded write is applied only while its holder's znode stands",
    "own znode": "a program deletes no znode that a holder relies on",
    "no herd": "a release wakes only the waiters whose turn it may be",
    "standstill told": "a client whose event loop stood still for longer than its session says so in the log",
    "true copy": "a mirror equals the tree at its zxid",
    "each change once": "a mirror's changes, applied in their order, lead through states of the tree to the mirror",
    "turn at last": "some time after the last fault, every waiter has had its turn and every mirror has caught up",
    "nothing left": "no znode, parent, task or connection stays when nobody needs it",
    "no crash": "the client raises only the errors that it documents",
}
"""What must hold for the real client's recipes; `programs` looks at them."""

_VIOLATIONS_MAX: Final = 50


class BrokenRule(NamedTuple):
    """One rule broken at one zxid (0 where there is none)."""

    rule: str
    zxid: int
    text: str

    def __str__(self) -> str:
        return f"{self.rule} at {self.zxid:#x}: {self.text} [{RULES[self.rule]}]"


class Verdict:
    """All violations, the first ones first, and all counts.

    Attributes:
        counts: how often each rule was looked at.
        seen: what the clients met: answers by opcode and code, kinds of txns, events.
        behind_us: the most that an answer was behind the history.
        served_us: how long after the last fault the first write was answered; -1 if none was.
    """

    def __init__(self) -> None:
        self.violations: list[BrokenRule] = []
        self.counts: dict[str, int] = dict.fromkeys(RULES, 0)
        self.seen: Counter[str] = Counter()
        self.behind_us = 0
        self.served_us = -1

    def violate(self, rule: str, zxid: int, text: str) -> None:
        """A rule is broken."""
        assert rule in RULES, f"there is no rule {rule!r}"
        if len(self.violations) < _VIOLATIONS_MAX:
            self.violations.append(BrokenRule(rule, zxid, text))

    def never(self) -> list[str]:
        """Rules that were never looked at."""
        return [rule for rule, count in self.counts.items() if not count]
