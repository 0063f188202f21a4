"""The invariants of consensus, by name. A server that detects a violation reports the name and stops.

I1 to I10 are the properties of Zab's published models: leadership, prefix consistency, integrity, agreement, total
order, local and global primary order, and primary integrity. The other invariants cover disks, sessions,
reconfigurations and restarts. R2, R3, R6, R14 and R17 are rules that each server follows to uphold them. Names appear
in logs, so they keep their numbers, and there are no rules between these five. F1 to F4 are about `forks`.
S1 to S6 hold where connections outlive an election. Elsewhere, the outage of I24 ends no role at all.

They assume that a disk keeps what it has synced. One that was wiped, or set aside as damaged, starts anew: until it is
enrolled again, it counts for no new quorum, and still counts for those that it was part of. A restore, or a forced
change of members, begins a new history. A sole voter may use an epoch or a zxid again that no disk has and no peer saw.

A single server can check only a few. In the simulator, this package sees all servers and checks the rest, except
I10, which only `tools.sim.exploration` checks.
"""

from typing import Final

INVARIANTS: Final = {
    "I1": "each epoch has at most one established leader, and a server's promise of an epoch counts only once",
    "I2": "the epochs on a disk never decrease, and neither the adopted epoch nor any epoch in the log exceeds the"
    " promised epoch",
    "I3": "a zxid always identifies the same transaction",
    "I4": "every committed transaction is in the log of every later leader",
    "I5": "of any two servers' applied histories, one is a prefix of the other",
    "I6": "servers apply only transactions that an established leader has proposed",
    "I7": "of any two servers, one has applied every transaction that the other has applied; I5 implies this",
    "I8": "within an epoch, transactions are applied in the order proposed, without gaps",
    "I9": "no transaction of a lower epoch is applied after one of a higher epoch",
    "I10": "before a leader proposes anything, it has applied every transaction of earlier epochs that any server"
    " has applied",
    "I11": "whatever an Ack, LeaderAck, Position or EpochAck reports is on the sender's disk. A server with a slow"
    " disk may send its EpochAck earlier, but that message then does not count towards a quorum",
    "I12": "a learner has its leader's history and epoch on disk before it sends NewLeaderAck or serves clients. A"
    " learner that joined as LOST may do both earlier, but does not count towards a quorum",
    "I13": "no server serves clients before its leader is established. An ensemble's only voter may serve earlier,"
    " but its learners may not",
    "I14": "truncated transactions were never committed",
    "I15": "trees at the same zxid have the same checksum",
    "I16": "a restarted server recovers every transaction that it has acknowledged, and applies only committed ones",
    "I17": "an ephemeral znode lives exactly as long as its session",
    "I18": "a committed transaction is on the disks of a quorum; during a reconfiguration, that holds for both the"
    " old and the new voters. A server applies it only after writing it to disk, or queuing that write",
    "I19": "a session's replies come in the order of its requests, and the zxids that it sees never decrease",
    "I20": "a client receives a watch event before any reply that shows the change which fired the watch",
    "I21": "within a bounded time after the last fault, the ensemble serves clients and all servers have the same tree",
    "I22": "while a quorum has working links and disks, writes resume within twice syncLimit",
    "I23": "a server stops serving if its tree or disk still lacks a transaction twice syncLimit after the commit",
    "I24": "if one server is cut off for less than syncLimit, no client that can reach another server loses its"
    " session; one silent link does not depose the leader",
    "I25": "a learner catches up if its link carries transactions faster than clients create them",
    "S1": "once a leader has led for syncLimit, a dead client's session ends within its timeout plus one tick",
    "S2": "a live client keeps its session while its server reaches a quorum. A server that is cut off disconnects"
    " the client in time to reach another server. After a leader falls silent, every session has its whole"
    " timeout from that leader's return, or else from syncLimit on",
    "S3": "a client gets no reply once anybody can see its session expire; a client that detects silent servers has "
    "disconnected by then",
    "S4": "a change of leader closes no connection to a server that stays in the quorum",
    "S5": "a write that its client has abandoned is not proposed after a pause, partition or election longer than"
    " syncLimit",
    "S6": "while nothing fails, no read waits for another server",
    "S7": "a server that commits its clients' writes also opens and resumes sessions, in about as many round trips",
    "S8": "a dead client's session ends although servers stay slow, and its time does not start again with each stall",
    "S9": "a leader that is slow, but never silent for syncLimit, is not replaced again and again",
    "F1": "no server treats another server as a fork, unless an operator has created a fork",
    "F2": "a healthy quorum keeps its leader when a fork appears, and elects later leaders without the fork",
    "F3": "once the sides of a fork are in contact, only one side serves. The other keeps its committed"
    " transactions, and reports the fork",
    "F4": "following the advice of `zkstore status` to reset a server loses no acknowledged write. After a forced"
    " change of members, if only one side has new writes, that side serves",
    "F5": "a change of lines loses no acknowledged write, unless all omitted voters are out of reach. A wiped or"
    " outdated log loses only the writes that no other voter with weight has",
    "F6": "a server that gives way to another's data sets no acknowledged write aside. It gives way only once if its"
    " whole side has the other side's count of writes",
    "R2": "a server has its promise on disk before it sends NewEpoch or EpochAck, except with a slow disk as in I11",
    "R3": "a candidate's adopted epoch is at least the epoch of the last transaction in its log",
    "R6": "a server that votes for itself reports no later epoch or zxid than its disk has, or had before it was wiped",
    "R14": "no session expires while its client stays in contact, whatever the clocks do",
    "R17": "a leader answers a sync only if it has applied or proposed every transaction that any client saw before"
    " that sync",
}
