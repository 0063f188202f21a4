"""Recipes: coordination primitives built from znodes and watches. The methods of `Client` create them.

`lock` has the locks, the semaphore and the election, and `held` has the handle that their holder gets. `contenders`
defines the wait queue of a lock, and `claim` is one entry in it. `jobs/` keeps a lock or a queue item while a thread
works under it. `protected` has the helpers with which every recipe survives a lost connection. `detection` recognises
locks and services by their znodes, for the web UI and the shell. `early_imports` loads what a contender needs to win.

`mirror` is a live copy of a subtree. `mirror_copy` holds its znodes, and `mirror_sources` keeps them up to date.
The folder `setting` builds one typed value on top of a mirror.

`queue`, `counter`, `barrier` and `partitioner` share work among programs, and `base` has their common code.
`queue_layout` defines a queue's znodes, `queue_search` finds an item, and `queue_waiters` orders waiting consumers.

`registration` maintains one ephemeral znode. `groups` builds groups and service discovery on it and on the mirror, with
the formats of `service_formats`.

`deploy_target` takes part in deploys, for `zkstore follow` and for a setting. `report_group` keeps its report.
"""
