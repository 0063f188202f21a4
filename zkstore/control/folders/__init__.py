"""Configuration folders: what `zkstore push` writes into znodes, and `zkstore follow` reads from them.

`model.listing` and `reports` are the two stored formats.

For a push, `local_folder` reads the files, `push_plan` decides the writes, `push_acls` who may read them, `pushing`
sends them, and `arrival` waits for the followers. For a follower, `contents` decides the files, `versions` keeps them
on disk, `following` applies each new state, and `report_group` keeps its report.
"""
