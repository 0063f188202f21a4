"""Consensus: the Zab protocol, which gives all servers of an ensemble one log. It replicates segments of txns.

The package is pure. Events go in (a message, a link change, a clock tick, a finished disk write), and `effects` come
out. The owner, which is the server or the simulator, provides the clock, the network and the disk.

Safety depends on three things being on disk before a server replies: the promised epoch (ZooKeeper's acceptedEpoch),
the adopted epoch (its currentEpoch) and the log. The election is only a hint that speeds up the choice of a leader.

Start with `effects`. Then read `peer`, which moves a server between roles, `core`, the state that outlives roles, and
`election`. The two sides of an epoch are in `leading` and `learning`. Members and their votes are in `membership`,
`quorums`, `reconfiguration` and `enrolment`.
"""
