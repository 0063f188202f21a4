"""`zkstore push`: from a local folder to one txn.

`local_folder` reads the files, and `tree_reading` reads the znodes into a `pushed_tree`. `globs` selects among both.
`push_plan` decides the writes, and `push_acls` who may read them. `push_fleets` says which hosts they concern.
`push_txn` makes them a txn, and `push_sender` sends
it.
"""
