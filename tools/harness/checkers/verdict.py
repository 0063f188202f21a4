"""The result of checking a run: the violations, and how often each rule was checked.

The counts are reported because a rule that was never checked proves nothing.
"""

from collections import Counter
from typing import Final, NamedTuple

RULES: Final = {
    "agreement": "all servers apply the same segments, each after the one before it (I3, I5, I8, I9)",
    "digests": "equal zxid, equal digest, on all servers and in the replay (I15)",
    "survival": "an acknowledged write is in the history, at the zxid of its reply (I4)",
    "real time": "a write is ordered after everything that any client had seen when it was sent",
    "at most once": "a request is applied at most once, and only as a client sent it (I6)",
    "request order": "a session's writes are applied in the order of its requests, without gaps",
    "own writes": "a session's replies show each write of its earlier connections that is ever applied",
    "answer order": "replies arrive in request order (I19)",
    "writes": "a write's outcome and reply follow from the tree before it",
    "multi": "a multi is applied atomically, at one zxid",
    "reads": "a read equals the tree at the zxid of its reply",
    "past": "history shows a client only what it may read both then and now; the super user sees everything",
    "leavers": "once a login has left a role, it writes nothing, and learns of nothing newer, through that role",
    "monotonic reads": "the zxids that a session sees never decrease (I19)",
    "monotonic over servers": "a session's zxids do not decrease when it moves to another server (I19)",
    "sync": "a sync is ordered after everything that any client had seen when it was sent",
    "watch events": "a watch event arrives once, in order, before any reply that shows its cause (I20)",
    "restored watches": "setWatches fires missed events at once, except for znodes that the client may not read",
    "ephemerals": "an ephemeral lives exactly as long as its session; those of a huge one go newest first (I17)",
    "sequences": "sequence numbers are unique and increase under one parent, until they are used up",
    "sessions": "a session has one client, is created once, and does nothing before that or after it closes (I17)",
    "expiry not early": "no session expires while its client stays in contact (R14)",
    "expiry at last": "the session of a silent client expires (I21)",
    "timeliness": "the staleness of reads is bounded",
    "service at last": "some time after the last fault, writes are served (I21)",
    "answers at last": "once faults end, every client finds a server and every request gets a reply (I21)",
    "bounds": "every queue stays within its bound, and so does the work of every step",
    "final state": "at the end all servers have the same state, with every acknowledged write (I4, I15, I21)",
}
"""Each rule by name, with the invariants that it covers (see `definitions`)."""

RECIPE_RULES: Final = {
    "one holder": "no more programs believe that they are holders than the recipe allows",
    "belief": "a program believes that it is a holder only while its znode exists, in its own session",
    "cancelled": "in a running process, the holder's block ends before its znode is deleted",
    "fences": "a holder's fence is above those of all earlier holders that it excludes",
    "guarded writes": "a guarded write is applied only while its holder's znode exists",
    "own znode": "a program deletes no znode that a holder relies on",
    "no herd": "a release wakes only the waiters whose turn it may be",
    "standstill told": "a client whose event loop stalled for longer than its session timeout logs that",
    "true copy": "a mirror equals the tree at its zxid",
    "each change once": "a mirror's changes, applied in their order, lead through states of the tree to the mirror",
    "turn at last": "some time after the last fault, every waiter has had its turn and every mirror has caught up",
    "nothing left": "no znode, parent, task or connection remains once it is no longer needed",
    "no crash": "the client raises only the errors that it documents",
}
"""The rules for the real client's recipes. The recipe simulation checks them."""

_VIOLATIONS_MAX: Final = 50


class BrokenRule(NamedTuple):
    """A violation of a rule. `zxid` is 0 if it does not apply."""

    rule: str
    zxid: int
    text: str

    def __str__(self) -> str:
        return f"{self.rule} at {self.zxid:#x}: {self.text} [{RULES[self.rule]}]"


class Verdict:
    """The violations of a run, in the order found, and its coverage counts.

    Attributes:
        counts: how often each rule has applied. A case that is exempt from a check does not count.
        seen: what occurred in the run: replies by opcode and code, kinds of txns, and events.
        applied: see `Replay`.
        behind_us: the greatest staleness of any read.
        served_us: the time from the last fault to the first reply to a write, or -1 if there was none.
    """

    def __init__(self) -> None:
        self.violations: list[BrokenRule] = []
        self.counts: dict[str, int] = dict.fromkeys(RULES, 0)
        self.seen: Counter[str] = Counter()
        self.applied: dict[tuple[int, int], tuple[int, int]] = {}
        self.behind_us = 0
        self.served_us = -1

    def violate(self, rule: str, zxid: int, text: str) -> None:
        """Record a violation."""
        assert rule in RULES, f"there is no rule {rule!r}"
        if len(self.violations) < _VIOLATIONS_MAX:
            self.violations.append(BrokenRule(rule, zxid, text))

    def unchecked_rules(self) -> list[str]:
        """Return the rules that were never checked."""
        return [rule for rule, count in self.counts.items() if not count]
