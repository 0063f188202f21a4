"""Apache ZooKeeper's quorum protocol and disk formats, and their conversion to zkstore's.

The package is pure. It holds the records that Apache's snapshots, logs and quorum port share, and Apache's tree with
its digest. File access is in `offline.apache`, connections are in `net.apache_link`, and replacing Apache's
servers is in `zkstore.server.takeover`.

Read `receive_buffer` and `packets`, then `tree` and `txns`, `snapshot_records` and `snapshot_stream`, `conversion` and
`translation`. `adapter` combines them for a server that observes an Apache ensemble, and `digest_check` verifies the
result.
"""
