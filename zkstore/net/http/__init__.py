"""A small HTTP/1.1 server for the web UI, probes and monitoring. It runs in its own trio tasks.

This package handles connections, limits, request validation and sending responses. The caller supplies the routes.

    messages            the request and response types; read this first
    json_text, events   JSON responses, and server-sent events
    routes              maps a method and a path to a handler
    guard               defends against cross-site requests and DNS rebinding
    owner_link          authenticates the server's owner by a token
    preconditions       parses If-Match and If-None-Match
    slots, memory       the limits on connections and memory
    waiter_pool         the limits on requests that wait for a change
    parser              finds the requests in a connection's bytes, and `response_head` writes the heads of responses
    wire, pace          the sockets, with TLS and timeouts, and how many of them go on at once
    workers             reuses the tasks of connections
    streaming           sends the content that is produced while it is sent
    connection, server  serve one connection, and accept connections
"""
