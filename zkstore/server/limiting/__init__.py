"""An operator's means against a client: ending its session, refusing its address, and limiting its rate.

commands   changes and lists the limits, for the admin commands and the web UI
worker     runs `replica.limit_enforcer` on time
"""
