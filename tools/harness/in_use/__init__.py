"""Checks that a command does not harm the programs that run beside it.

These modules need only a client address and a data directory, which may be Apache ZooKeeper's.
`tests/in_use/ensemble.py` shows how to use them.

users       the logins, and what an ACL allows each of them
bystanders  the programs
replay      the tree and each change to it, from the txn log
task        what a user asked for, and what the commands answered
laws        the four laws
stepping    lets the programs act between two requests of a command, and interrupts it
"""
