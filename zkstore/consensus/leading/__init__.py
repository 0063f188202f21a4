"""The leader's side of an epoch, from its election to the end of its leadership.

Start with `leader`. Zab's phases 1 to 3 are in `discovery`, `synchronisation` and `broadcast`. `learner_handler` holds
the state for one learner, and `heartbeats` tracks which learners are alive.
"""
