"""The I/O of `zkstore takeover`: it commands the new servers, and suspends and kills the old ones.

`server.takeover.coordinator` decides each step.

    before the takeover   `preflight` collects facts, and `plan`, `old_settings` and `checks` judge them
    during it             `driver`
    the connections       `new_servers`; `old_machines` with its `remote_script`
"""
