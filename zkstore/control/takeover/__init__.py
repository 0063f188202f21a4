"""The I/O of `zkstore takeover`: it commands the new servers, and suspends and kills the old ones.

`server.takeover.coordinator` decides each step. Read in this order: `plan`, `driver`, `old_machines`, `remote_script`.
"""
