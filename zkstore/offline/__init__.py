"""Reads and writes data without a server. The commands, the history and the web UI all build on this.

Each part imports only those below it:

    any_source, archives   open any data that a user names, even in an archive; `sqlite_export` copies it to SQLite
    resetting              sets a member's data aside
    apache/                Apache ZooKeeper's snapshots and logs
    backup/                backups, exports and imports
    inspection/            read-only queries on a data directory, a snapshot or a backup; checks and repairs
"""
