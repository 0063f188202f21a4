"""Checks that a zkstore observer of an Apache ensemble misses nothing and changes nothing.

cli      the command line, `python -m tools test-observer`
run      the observer, the faults, and the comparisons between rounds
history  compares the txns in Apache's logs with those in the observer's history
"""
