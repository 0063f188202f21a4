"""The invariants of consensus, by name. A server that detects a violation reports the name and stops.

I1 to I10 are the properties of Zab's published models: leadership, prefix consistency, integrity, agreement, total
order, local and global primary order, and primary integrity. The other invariants cover disks, sessions,
reconfigurations and restarts. R2 to R17 are rules that each server follows to uphold them.

A single server can check only a few. In the simulator, `tools/harness/checkers` sees all servers and checks the rest.
"""

from __future__ import annotations

from typing import Final

INVARIANTS: Final = {
    "I1": "an epoch is answered once, and activated by one server, with a quorum that has adopted it",
    "I2": "epochs on disk never go back; adopted <= promised, and the log is of no later epoch than promised",
    "I3": "a zxid names one transaction, for ever",
    "I4": "what was committed is in the log of every later leader",
    "I5": "what any two servers applied are prefixes of one another",
    "I6": "only what an activated leader proposed is applied",
    "I7": "of two histories that were applied, one has all of the other in it",
    "I8": "within an epoch everything is applied as it was proposed, without gaps",
    "I9": "nothing of a lower epoch is applied after a higher one",
    "I10": "a leader has applied all that anybody has of earlier epochs before it proposes",
    "I11": "what is acknowledged, and what an epoch is answered with, is on disk",
    "I12": "a new leader's history and its epoch are on disk before they are acknowledged",
    "I13": "nobody serves before a quorum has adopted the epoch, but who decides alone: others hear of it later",
    "I14": "what is cut off was never committed",
    "I15": "equal zxid, equal digest",
    "I16": "a restart finds all that was acknowledged, and what is applied again is what was applied before",
    "I17": "an ephemeral znode lives exactly as long as its session",
    "I18": "what is committed is on the disks of a quorum: of both, while a reconfiguration is under way",
    "I19": "a session's answers come in the order of its requests, and the zxids that it is shown never go back",
    "I20": "a watch event comes before any answer that shows its cause",
    "I21": "when all is well again, the ensemble serves and all are alike within a bounded time",
    "R2": "an epoch is promised on disk before anybody hears of it",
    "R3": "who stands for an epoch's transactions has adopted that epoch",
    "R6": "a server stands for what is on its disk",
    "R14": "no session ends while its client keeps in touch, whatever the clocks do",
    "R17": "a leader is confirmed only if it knows of all that anybody had been told before",
}
