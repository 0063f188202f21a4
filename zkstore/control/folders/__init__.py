"""Configuration folders: what `zkstore push` writes into znodes, and `zkstore follow` reads from them.

`model.listing`, `model.reports` and `model.trials` are the stored formats.

For a push, `local_folder` reads the files, and `tree_reading` the znodes, into a `pushed_tree`. `globs` selects among
both. `push_plan` decides the writes, and `push_acls` who may read them. `push_txn` makes them a txn, and `pushing`
sends it. `trial` lets the hosts try it first: `trial_plan` decides who goes when, and `trial_znodes` tells them.

For a follower, `contents` decides the files, and `settling` when they are due. `following` starts it, and `tracking`
applies each state. `applying` takes the steps on the host: `programs` runs the checks and the command, `versions` keeps
the files on disk as `copies`, and `layouts` links to them. `reporting` tells the log and the group. In a trial,
`follower_states` decides, and `turns` acts.
"""
