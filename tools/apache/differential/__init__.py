"""The same requests to Apache's server and to ours, and what differs.

Read in this order: `script` (steps), `replies` (what comes back), `lockstep` (steps on one server), `known_differences`
(the deliberate differences), `values`, `bodies` and `generate` (a script from a seed), `run` (two servers, and
shrinking).
"""
