"""A model checker that runs the real `consensus.peer.Peer` through every interleaving of a small ensemble.

scenarios  start states, and bounds on the events that may follow
explorer   lists the enabled actions; searches exhaustively or takes random walks
search     the breadth-first search
world      the global state, and the transition that one action causes
states     numbers the states of single servers, so that each step is computed once
server     one server: a peer, a disk and a minimal state machine
disk       that server's disk
observer   the invariants, and the published properties that they correspond to
leases     a model of its own for leases and expiry, which needs time
"""
