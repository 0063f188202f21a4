"""Drives the pure `Member`: executes its effects, and reports the results back to it.

Read `host` first, because writes are acknowledged there. It passes effects to `disk`, and to `ensemble` or another of
the `peers` in `server.cluster`. `startup` creates the member, and `checkpoints` saves its tree.

These modules are pure too, and the simulator runs them. `interfaces` lists what they need, and `machine` provides it.
"""
