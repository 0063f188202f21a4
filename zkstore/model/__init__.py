"""The data model: znodes and their Stat, paths, ACLs, txns and their effect on the tree, watches and sessions.

The package is pure: it has no I/O, clock or randomness. Encoding is in `protocol`, request validation in `replica`, and
persistence in `storage`.

Start with `stat`, `record`, `tree`, `txns` and `apply`. Then read `capture`, `paths`, `acl`, `watches` and `sessions`.
"""
