"""`zkstore takeover`: replaces a running Apache ZooKeeper ensemble with zkstore servers.

`zkstore.server.takeover.coordinator` is the state machine that decides each step. This package does the I/O: it
parses the arguments, sends commands to the new servers, and suspends and kills the processes on the old machines.

Read it in this order: `program`, `plan`, `driver`, `old_machines`, `remote_script`.
"""

from zkstore.cli.takeover.program import main

__all__ = ["main"]
