"""Fault tests with real processes and real files. Start with `nemesis`.

ensemble_cli `python -m tools test-ensemble`, which describes the loads
loads        runs one case with its load, and keeps the data if it fails
nemesis/     the one runner of faults on real servers, with its loads of recording clients
torture/     its load of the client's recipes
powercut/    recovery from the disk images that a power cut can leave
failpoints/  triggers each failpoint in turn
corruption/  corrupts a data directory in each way in turn
endurance    latency, memory and disk use during a long run
churn        its second mode: an ensemble's memory during a month's work, which `churn_clients` does

A folder's `cli` is its command line.
"""
