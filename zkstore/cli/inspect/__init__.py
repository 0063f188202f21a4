"""`zkstore inspect`: shows the contents of a data directory, snapshot or backup, read-only and without a server.

This package parses the arguments and formats the output; `zkstore.offline.inspection` reads the files. Start with
`program`, which dispatches to the modules of the commands, and passes each a `context.Context`.
"""
