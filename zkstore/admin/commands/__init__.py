"""The admin commands at `/commands/NAME`, with the same JSON as ZooKeeper's AdminServer.

`table` defines most commands, `ensemble` those about other servers, and `transfers` snapshot and restore. `routes` maps
URLs to commands, and `responses` builds the JSON responses.
"""
