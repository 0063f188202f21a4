"""A reader for LMDB's file format that does not use LMDB, for files that may be corrupt or in use by a server.

Start with `page_file`, which describes the format, and its fast path `leaves`. On top of it, `tables` looks up rows and
`structure` checks a whole file. `scan` does that more thoroughly within a running server, and `last_commit` checks
that no commit is hidden. `undo_record` rolls back a batch that a power cut may have left incomplete.
"""
