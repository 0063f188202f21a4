"""The client port, which serves ZooKeeper's client protocol.

client_port      the reactor that serves all clients; read this first
client_socket    the state of one accepted socket
inner_connections
                 the connections without a socket, through which the server writes for HTTP callers
admission        the limits on connections, and the eviction of dead ones
active_clients   lets busy clients overtake the many clients that one watch event has woken
timeouts         finds the clients that keep the port waiting
client_tls       encrypts a connection's output queue
handshake_queue  lets TLS handshakes take turns
traffic          samples the traffic for metrics
"""
