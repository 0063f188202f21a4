"""The client port, which serves ZooKeeper's client protocol.

client_port     the reactor that serves all clients; read this first
client_socket   the state of one accepted socket
admission       the limits on connections, and the eviction of dead ones
client_tls      encrypts a connection's output queue
traffic         samples the traffic for metrics
"""
