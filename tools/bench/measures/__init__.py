"""The benchmark's measurements.

plan           what to measure, and how a load is run on each server under test
workloads      the loads of real programs, on one server or on three
summary        the short table that ends `--summary`
distance       slow syncs, and servers in different zones or regions
full_log       a log that is at its budget, so that the server purges while it writes
manual_page    all figures of the manual's performance page
one_server     a standalone server
three_servers  an ensemble
failover       what a connected client feels when the leader changes
instructions   the cost of a request in CPU instructions
"""
