"""TLS support that the client port, the peer port and the HTTP server share.

certificates   builds TLS contexts from the settings, and reloads them
revocations    finds revoked certificates among open connections
self_check     finds out whether other servers would accept a reloaded certificate
full_handshakes
               switches off the resumption of TLS sessions, for which Python has no API
channel        runs one TLS connection over memory buffers
streams        closes the trio streams on which a server dials Apache ZooKeeper
"""
