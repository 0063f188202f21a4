"""Writes a desired state of znodes to a live server, for undo, restore and copy.

`subtrees` reads the current state, `planner` computes the writes, and `executor` performs them. `pipelining` keeps many
requests in flight for the reading and the writing.
"""
