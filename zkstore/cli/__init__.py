"""The `zkstore` command, with one module or package per subcommand and their shared helpers in `common`.

A subcommand parses its arguments, calls the lower packages and prints the result. The exit code is 0 for success, 1 for
a failure or a negative result, and 2 for wrong usage. `main` imports only the subcommand that is run, so the shell does
not load the server's code, nor the server the shell's.
"""
