"""The invariants of consensus, by name. A server that detects a violation reports the name and stops.

I1 to I10 are the properties of Zab's published models: leadership, prefix consistency, integrity, agreement, total
order, local and global primary order, and primary integrity. The other invariants cover disks, sessions,
reconfigurations and restarts. R2 to R17 are rules that each server follows to uphold them.

A single server can check only a few. In the simulator, `tools/harness/checkers` sees all servers and checks the rest.
"""

from __future__ import annotations

from typing import Final

INVARIANTS: Final = {
    "I1": "a server accepts an epoch once, and one leader activates it, with a quorum that has adopted it",
    "I2": "epochs on disk never decrease; adopted <= promised, and the log has no epoch later than promised",
    "I3": "a zxid always identifies the same transaction",
    "I4": "every committed transaction is in the log of every later leader",
    "I5": "of any two servers' applied histories, one is a prefix of the other",
    "I6": "only transactions that an activated leader proposed are applied",
    "I7": "of two applied histories, one contains the other",
    "I8": "within an epoch, transactions are applied in the order proposed, without gaps",
    "I9": "no transaction of a lower epoch is applied after one of a higher epoch",
    "I10": "before it proposes, a leader has applied all that any server has applied from earlier epochs",
    "I11": "acknowledged transactions, and the state reported in an EpochAck, are on disk",
    "I12": "a new leader's history and its epoch are on disk before they are acknowledged",
    "I13": "no server serves before a quorum has adopted the epoch, except a sole voter, whose learners wait",
    "I14": "truncated transactions were never committed",
    "I15": "trees at the same zxid have the same digest",
    "I16": "a restart recovers everything that was acknowledged, and reapplies the same transactions as before",
    "I17": "an ephemeral znode lives exactly as long as its session",
    "I18": "committed transactions are on the disks of a quorum, or of both quorums during a reconfiguration",
    "I19": "a session's replies come in the order of its requests, and the zxids that it sees never decrease",
    "I20": "a watch event comes before any reply that shows its cause",
    "I21": "once all faults have ended, the ensemble serves and converges within a bounded time",
    "R2": "an epoch is promised on disk before any other server is told of it",
    "R3": "a candidate whose log has an epoch's transactions has adopted that epoch",
    "R6": "a candidate's vote describes the log on its disk",
    "R14": "no session expires while its client stays in contact, whatever the clocks do",
    "R17": "a leader is confirmed only if it has everything that was reported to anyone before",
}
