"""The takeover: zkstore servers replace a running Apache ZooKeeper ensemble without downtime.

This happens once in an ensemble's life, so only `server.apache_service` and `zkstore takeover` import this package.

                     state machine (pure)   I/O
    each new server  `participant_state`    `participant`, and `first_segment` for its disk
    the command      `coordinator`          `control.takeover`

The command calls the new servers through `rpc`. Read `participant_state` first: it explains why no acknowledged write
is lost, and why the old and the new ensemble never both continue.

Before the takeover, `rehearsal` and `client_settings` help the command with its checks. After the takeover,
`old_ensemble` watches for Apache servers that still run.
"""
