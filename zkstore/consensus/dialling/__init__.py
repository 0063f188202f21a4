"""Decides where and when a server dials the others, and when it gives a connection up.

This package is pure. `net.peers` runs it on sockets, and the simulator on its own network.

hosts    a cache of the last DNS answer for each host
race     one dial: which addresses it tries, in which order, and why it has failed
gossip   the connections that carry votes: their heartbeats, and dialling them again
"""
