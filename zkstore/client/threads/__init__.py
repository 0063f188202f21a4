"""The client for plain threads: the same objects without `await`.

    with connect_blocking("127.0.0.1:2181") as client, client.lock("/locks/report") as held:
        held.transaction().set("/report", b"done").commit()

The async client runs in a thread of its own (`loop`). `objects` gives each of its classes a blocking twin, in the way
that `twins` describes; `feeds` hands over events and calls callbacks. `waiting` is how callers wait; `green` and
`private_loop` keep that working under gevent and eventlet. `wording` turns async docstrings into those of threads, and
`exits` closes what is open when the process ends.
"""
