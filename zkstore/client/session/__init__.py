"""Maintains a client's session with an ensemble.

session        a session that survives lost connections, in an event loop; `state` has its states
connector      keeps a session connected: dials, does the handshake, and tries again
exchange       sends a session's requests on one connection, and handles the replies
timers         a session's pings, no-op writes and timeouts
interfaces     what a session needs from its connector and its timers
claims         what a session asks its locks and queue items before it closes
state_channels tells the user of each new state
deadline       the time until which no server can have expired the session
ping_thread    keeps the session alive while the event loop is blocked
one_shot       a session on a blocking socket, for a program that runs one command and exits
server_list    chooses the next server to try
connection     one connection of a session, with its requests in flight; `tls_errors` explains its TLS failures
tls_files      loads a profile's TLS files again when they change
frames         framing and the handshake, for both `session` and `one_shot`
sasl_login     the SASL login, also for both kinds of session
outage_log     logs lost and restored connections
"""
