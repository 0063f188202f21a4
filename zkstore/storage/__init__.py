"""Durable storage: the transaction log, the checkpoint, snapshots, and recovery from them. All calls block.

The log stores txns in *segments*, one per group commit. An append goes to the journal (the WAL) first, and into LMDB
later. The checkpoint is the tree on disk, and is updated incrementally. A snapshot is an immutable copy of the
checkpoint. Both have the same format, the *tree image*.

Threads, trio and clocks are left to the caller, and `model.apply` interprets txns. No other package imports lmdb.
LMDB's transactions are called *write batch* and *read view* here, so that "txn" always means ZooKeeper's.

Read in this order: `durable_files`, `directory`, `lock`, `lmdb_env`; `journal_generation`, `envelope`, `journal`,
`journal_reader`, `end_marker`, `appender`, `log`; `tree_image`, `checkpoint`, `snapshots`; `recovery`, `retention`;
then `store`, which ties them together. `disk_space` says how much of a disk must stay free, and `compaction` gives
space back, as `compaction_plan` and `image_size` have worked out.
For corrupt or missing files, continue with `damage`, `image_check`, `scrub`, `repair` and `missing_files`.

    lmdb_file/    a reader of LMDB's pages that works without LMDB, for corrupt files and those of a running server
"""
