"""The pusher's side of a trial, in which the hosts try a push before it is written.

Start with `trial_plan`, which decides who goes when. `trial_znodes` tells the hosts, and `trial` runs both.
`earlier_pushes` is for a push that does not wait in their queue. A follower's side is in `deploy.follow`.
"""
