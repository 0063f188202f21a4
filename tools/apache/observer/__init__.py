"""The proof that an observer beside Apache's servers misses nothing and changes nothing: `tools/observing.py`.

run      the observer, its faults and the ensemble's, and the comparison at quiet moments
history  the txns in Apache's logs against those that the observer has kept
"""
