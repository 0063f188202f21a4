"""Compares what real clients suffer under faults on this code, on Apache ZooKeeper and on a release. Start with `run`.

scene      what a fault acts on, and how it is described
faults     the table's rows
operations the rows for an operator's ordinary work
libraries  the client libraries for Java (with `Sessions.java`), Python and C, behind one interface
clients    the live and the dead clients, their load balancer, and what each has suffered
run        one fault after another on one ensemble
table      finds the cells in which this code is worse beyond chance, and formats the table
"""
