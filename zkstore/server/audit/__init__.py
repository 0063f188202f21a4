"""The audit log: one line for each change and who made it, in ZooKeeper's format.

events    turns committed and rejected proposals into events
log       formats the events, and writes them to a file
"""
