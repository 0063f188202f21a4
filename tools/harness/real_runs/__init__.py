"""Loads, faults and checks for tests against real servers. Start with `run`.

run              runs the recording clients against an ensemble, and checks their history
sockets          real time and real connections for those clients
log_check        reads the servers' transaction logs, and passes them to `tools.harness.checkers`
faults           the table of faults, plans drawn from it, and how a fault is injected into a process
loads            the workloads that zkstore's own client runs against any server
tree_comparison  reads all znodes from two servers, and reports the differences
"""
