"""Read-only access to a data directory, a snapshot or a backup, at any zxid that it still covers.

Start with `source`, the entry point. Then read `protocols`, which `stored_image`, `stored_log` and `backup_file`
implement, and `overlay` and `view`, which provide the tree at one zxid. `traced_view` provides a few of its znodes
cheaply, by means of `tracer` and `digest_check`. Each of the other modules implements one kind of query on top of
these. `report` holds what could not be read or proved.
"""
