"""Consensus: the Zab protocol, which gives all servers of an ensemble one log. It replicates segments of txns.

The package is pure. Events go in (a message, a link change, a clock tick, a finished disk write), and `effects` come
out. The owner, which is the server or the simulator, provides the clock, the network and the disk.

`zkstore manual consensus` describes the protocol: what is on disk before each message, and where it departs from Zab.

Start with `effects`. Then read `peer`, which takes the events, its `state` with the shared `core`, and `election`.
The two sides of an epoch are in `leading` and `learning`. Members and their votes are in `membership`, `quorums`,
`reconfiguration` and `enrolment`. `lineage` and `forks` detect a server whose history has continued outside the
ensemble. `progress` and `suspicion` replace servers that are stalled or silent, using the times that `evidence`
records. `reasons` lists why a role can end, and `dialling` decides where and when servers connect.

Names such as I4 and R6 refer to the invariants that the manual lists.
"""
