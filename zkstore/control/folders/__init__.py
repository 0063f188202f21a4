"""Configuration folders: what `zkstore push` writes into znodes, and `zkstore follow` reads from them.

`listing` and `reports` are the two stored formats. `new_acls` chooses the ACL of a new znode, for `put` too.
"""
