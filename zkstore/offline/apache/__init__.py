"""Reads Apache ZooKeeper's data directories into an exact tree, and writes directories that Apache can start from.

This package covers the files: snapshots, transaction logs and epoch files, and Apache's recovery from them.
`zkstore.apache` interprets their records, and `offline.backup.new_directory` writes zkstore's own directory.

Each format has one reader, which yields what is intact and reports the rest: `layout` finds the files,
`snapshot_reader` and `log_index` read them, and `past_trees` replays the log onto a snapshot. `source` shows the result
even if the readers have reported damage, whereas `importing` refuses damaged data. `startup` looks for problems that
would keep Apache itself from starting, and `repair` writes a copy without those problems.
"""
