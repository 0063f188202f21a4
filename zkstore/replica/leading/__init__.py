"""The leader's half of the state machine: it turns requests into txns, and batches them into segments.

prepare        validates a request and builds its txn
leader         proposes txns, seals segments and expires sessions
reconfig       changes the membership
reaping        deletes empty containers and expired TTL znodes
origins        logs where clients write from
memory_limit   refuses writes that grow the tree while memory is low
reserve        still admits small writes during that time
downgrade      prepares the servers for a downgrade
"""
