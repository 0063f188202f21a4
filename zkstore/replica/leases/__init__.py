"""Session leases: a server replies to a client only while a quorum has agreed not to expire its session.

Each server tells all voters which of its clients are active, and the leader asks the voters before it expires a
session. Any two quorums share a voter, so a lease holds under any leader, and also while there is none.

    keep_alive   the interface for all other code, and its implementation without leases
    renewal      the side of the client's server: it reports active clients, and disconnects them if no quorum replies
    expiry       the voters' side: when each session was last active, and the leader's check
    host         the parts of the replica and the ensemble that these modules use

`zkstore manual consensus` has the rules, and the argument for them. Some faults need more care:

- While a handshake waits for a late leader, the server renews the session, because the client cannot ping yet. An
  attempt that is turned away renews nothing, so a client that no server lets in loses its locks on time. Only
  the connection throttle and a rebalance renew a client that they put off.
- If a learner can reach only the leader, the leader collects the grants for it.
- A server that has missed a change of voters would count the wrong quorum. So it ignores a voter that knows a newer
  list of members. Every quorum of the old voters includes such a voter once the change is committed, and that commit
  restarts all session timeouts.
- A voter that restarts has forgotten its grants. `expiry` says what it presumes instead.
"""
