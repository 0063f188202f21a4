"""Configuration folders: what `zkstore push` writes into znodes, and `zkstore follow` reads from them.

`model.listing` and `reports` are the two stored formats. `new_acls` chooses the ACL of a new znode, for `put` too.

For a push, `local_folder` reads the files, `push_plan` decides the writes, `pushing` sends them, and `arrival` waits
for the followers. For a follower, `contents` decides the files, `versions` keeps them on disk, and `following` applies
each new state.
"""
