"""The invariants of consensus, by name. A server that detects a violation reports the name and stops.

I1 to I10 are the properties of Zab's published models: leadership, prefix consistency, integrity, agreement, total
order, local and global primary order, and primary integrity. The other invariants cover disks, sessions,
reconfigurations and restarts. R2, R3, R6, R14 and R17 are rules that each server follows to uphold them. Names appear
in logs, so they keep their numbers, and there are no rules between these five. F1 to F4 are about `forks`.
S1 to S6 hold where connections outlive an election. Elsewhere, the outage of I24 ends no role at all.

They assume that a disk keeps what it has synced. One that was wiped, or set aside as damaged, starts anew: until it is
enrolled again, it counts for no new quorum, and still counts for those that it was part of. A restore, or a forced
change of members, begins a new history. A sole voter may use an epoch or a zxid again that no disk has and no peer saw.

A single server can check only a few. In the simulator, this package sees all servers and checks the rest.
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
    "I7": "of any two servers, one has applied every transaction that the other has; I5 implies this",
    "I8": "within an epoch, transactions are applied in the order proposed, without gaps",
    "I9": "no transaction of a lower epoch is applied after one of a higher epoch",
    "I10": "before it proposes, a leader has applied all that any server has applied from earlier epochs",
    "I11": "whatever an Ack, LeaderAck, Position or EpochAck reports is on disk; the exception is the EpochAck of a"
    " server that joins without waiting for its slow disk, which counts towards no quorum",
    "I12": "a learner has its leader's history and epoch on disk before it acknowledges them or serves; a learner that"
    " joined as LOST need only have queued them, and its acknowledgement completes no quorum",
    "I13": "no server serves before a quorum has adopted the epoch, except a sole voter, whose learners wait",
    "I14": "truncated transactions were never committed",
    "I15": "trees at the same zxid have the same digest",
    "I16": "a restart recovers all that the server's Acks covered, and applies only committed transactions",
    "I17": "an ephemeral znode lives exactly as long as its session",
    "I18": "committed transactions are on the disks of a quorum, or of both quorums during a reconfiguration; a"
    " server that applies them has them on its own disk, or queued for it",
    "I19": "a session's replies come in the order of its requests, and the zxids that it sees never decrease",
    "I20": "a watch event comes before any reply that shows its cause",
    "I21": "once all faults have ended, the ensemble serves and converges within a bounded time",
    "I22": "while a quorum has working links and disks, writes resume within twice syncLimit",
    "I23": "no server keeps its role if its tree or disk lacks a transaction committed twice syncLimit ago",
    "I24": "if one server is cut off for less than syncLimit, no client that can reach another server loses its"
    " session; one silent link does not depose the leader",
    "I25": "a learner catches up, if its link is faster than the writes",
    "S1": "once a leader has led for syncLimit, a dead client's session ends within its timeout plus one tick",
    "S2": "a client keeps its session at a server of the quorum, and any other server disconnects it in time to move; "
    "after a leader falls silent, no session expires for syncLimit plus its timeout",
    "S3": "a client gets no reply once anybody can see its session expire; a client that detects silent servers has "
    "disconnected by then",
    "S4": "a change of leader closes no connection to a server that stays in the quorum",
    "S5": "an abandoned write is not proposed after a pause, partition or election longer than syncLimit",
    "S6": "while nothing fails, no read waits for another server",
    "F1": "no server treats another server as a fork, unless an operator has created a fork",
    "F2": "a healthy quorum keeps its leader when a fork appears, and elects later leaders without the fork",
    "F3": "once the sides of a fork have met, the losing side stops serving, keeps its commits, and knows why",
    "F4": "if an operator resets the servers that `zkstore status` advises, every acknowledged write is still served;"
    " after a forced change of members, if only one side has new writes, that side serves",
    "R2": "an epoch is promised on disk before its NewEpoch or EpochAck is sent, with the same exception as in I11",
    "R3": "a candidate whose log has an epoch's transactions has adopted that epoch",
    "R6": "a candidate's vote claims no more than its disk has, or had before it was wiped",
    "R14": "no session expires while its client stays in contact, whatever the clocks do",
    "R17": "a leader completes a sync only if it has applied or proposed all that any client saw before that sync",
}
