"""Differential testing: sends the same requests to Apache ZooKeeper and to zkstore, and compares the replies.

Read in this order: `script` (steps), `replies` (normalised replies), `lockstep` (runs steps on one server),
`known_differences` (the deliberate differences), `values`, `bodies` and `generate` (a script from a seed), `run` (two
servers, and shrinking).
"""
