"""Compares what real clients suffer under faults on this code, on Apache ZooKeeper and on a release. Start with `run`.

faults     the table's rows
libraries  the client libraries for Java (with `Sessions.java`), Python and C, behind one interface
clients    the live and the dead clients, their load balancer, and what each has suffered
run        one fault after another on one ensemble
table      finds the cells in which this code is worse beyond chance, and formats the table
"""
