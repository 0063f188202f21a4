"""The peer port, which connects the servers of an ensemble.

links             the port itself, with its settings and events; read this first
connection        one connection and its send queue, built on `frames` and `tls`
connector         wraps dialled and accepted sockets, and verifies the callers' certificates
own_host          checks that a reloaded certificate still names this server's host
handshake         a connection's first messages
admission         decides which servers are admitted
authentication    proves knowledge of the ensemble's secret
dialler           dials other servers
gossip            the persistent connections that carry votes
queries           asks another server for a report, on those connections
log               rate-limited warnings about peers
"""
