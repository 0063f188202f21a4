"""The learner's side of an epoch, for both followers and observers.

`learner` is the role, and `validation` checks the leader's messages against the local log.
"""
