"""The leader's side of the state machine: from a request to the segment that has its txn.

Read in this order: `prepare` makes a txn of a request; `leader` proposes txns, seals segments and keeps sessions' time.
On the side: `reconfig` changes the members, `reaping` deletes containers and TTL znodes, `origins` logs where clients
are, `memory_limit` refuses growth, `reserve` lets small writes pass then, and `downgrade` lets servers go back a
release.
"""
