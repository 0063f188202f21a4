"""The admin commands at `/commands/NAME`, with the same JSON as ZooKeeper's AdminServer.

`table` defines most commands. `ensemble` has the commands that describe the ensemble, and `transfers` has snapshot,
restore and shed_connections. `routes` maps URLs to commands, and `responses` builds the JSON responses.
"""
