"""An in-memory imitation of Apache ZooKeeper's servers, for testing the code that reads their files and follows them.

formats   encoders for Apache's file formats, independent of zkstore's own
server    generates transactions and fuzzy snapshots
ensemble  turns requests into transactions, and changes leaders
leader    the leader's side of one learner's connection
"""
