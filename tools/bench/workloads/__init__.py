"""Workloads: scripts that outline the requests of real programs, and the code that plays them.

*.txt    the scripts; the first line of each says which program it follows
script   the format of a script, and its parser
session  a client session that plays a script or a plain load, without I/O
sockets  runs such sessions on real servers, and measures them

Like `tools.harness.load`, this package imports nothing from zkstore.
"""
