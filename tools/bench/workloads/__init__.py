"""Workloads: scripts that outline the requests of real programs, and the code that plays them.

*.txt    the scripts; the first line of each says which program it follows
script   the format of a script, and its parser
session  a client session that plays a script, without I/O
sockets  plays a script on real servers, and measures it

Like `tools.harness.load`, this package imports nothing from zkstore.
"""
