"""Warns the operator of what will fail later: large znodes, certificates that expire, and a backup that is too old.

`warnings` decides and reports. `large_znodes` and `backups` gather its facts.
"""
