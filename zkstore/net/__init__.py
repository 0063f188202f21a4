"""Networking: sockets, TLS, and the limits on connections.

    clients/    the client port, a single reactor that serves all clients; start with `clients.client_port`
    peers/      the peer port, which connects the servers of an ensemble
    http/       the HTTP server for the web UI, admin commands and monitoring
    tls/        certificates, and TLS over memory buffers

The modules beside these folders are shared by several ports (`listeners`, `acceptor`, `locality`), or connect to Apache
ZooKeeper's servers (`apache_link`, `peer_stream`).

This package moves bytes. `replica` interprets them, and `server` decides when a port starts and stops.
"""
