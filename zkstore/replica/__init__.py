"""The replicated state machine and its client request path.

This package is pure: it uses no socket, clock, disk or randomness. Its inputs are bytes from clients, messages from
peers, the time, and notifications such as "this segment is on disk". Its outputs are segments to append, bytes to send,
and connections to close.

Read the modules in this order:

    connection    one client's identities, queued requests and output
    flow/         decides when a request is executed, or why it waits
    leases/       keeps the sessions of this server's clients alive at a quorum
    state         the state that all parts share
    clients/      parses requests, and replies to them
    outstanding   the tree as it will be once all proposals are applied
    role          the interface of the roles: `leading/` turns requests into txns, `learning` forwards them
    failover/     keeps connections and their writes through a change of leader
    commit        applies txns, fires watches and replies; `role_members` adds what `model.roles` needs there
    replica       ties these together
    member        joins a replica to its consensus peer (`consensus`); `tick_schedule` says when it ticks
    batching      decides when a leader proposes its writes

Each module imports only those to its right.

    batching > member > replica > commit > failover/ > leading/  learning  read_only > clients/ > state >
    leases/ > flow/ > role
"""
