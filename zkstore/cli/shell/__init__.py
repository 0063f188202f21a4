"""`zkstore shell`: reads and writes znodes, with the commands, options and output of zkCli.sh.

This package parses input and formats output; `zkstore.client` talks to the server. Read it in this order:

- `program` parses the arguments and runs a single command; `repl` runs many. `direct` is the entry point of
  `zkstore get` and the like. `shared_options` has what `zkstore lock` uses too.
- `shell` and `live_shell` hold the state that `program` and `repl` pass to commands.
- `syntax` parses command lines, and `formatting` formats results.
- `commands` lists the commands. Most are in `znodes`, `put`, `access`, `watches`, `quotas`, `membership`, `history`
  and `recipes`.
- `help_pages` has the help texts, and `prompt` the interactive prompt.
"""
