"""The client for plain threads: the same objects without `await`.

    with connect_blocking("127.0.0.1:2181") as client, client.lock("/locks/report") as held:
        held.transaction().set("/report", b"done").commit()

The async client runs in its own thread (`loop`). `client`, `transaction`, `history` and `recipes/` declare a blocking
wrapper for each of its classes, with the helpers in `wrappers`. `feeds` delivers events, `callbacks` runs the user's
functions, and `waiting` has the primitives on which callers block.
"""
