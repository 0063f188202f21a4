"""Drives the `Member`, which does no I/O itself: performs the actions (*effects*) it requests, and reports the results.

Read `host` first, because writes are acknowledged there. It passes disk effects to `disk`. It passes effects that
concern other servers to an implementation of `peers`: `ensemble`, or one in `server.cluster`. `startup` creates the
member, and `checkpoints` saves its tree.

These modules do no I/O directly either, so the simulator can run them. `interfaces` lists the I/O that they need, and
`machine` provides it on a real server.
"""
