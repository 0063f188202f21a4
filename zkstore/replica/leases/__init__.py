"""Session leases: a server replies to a client only while a quorum has agreed not to expire its session.

Each server tells all voters which of its clients are active, and the leader asks the voters before it expires a
session. Any two quorums share a voter, so a lease holds under any leader, and also while there is none.

    keep_alive   the interface for all other code, and its implementation without leases
    renewal      the side of the client's server: it reports active clients, and disconnects them if no quorum replies
    expiry       the voters' side: when each session was last active, and the leader's check
    host         the parts of the replica and the ensemble that these modules use

`zkstore manual consensus` has the rules, and the argument for them.
"""
