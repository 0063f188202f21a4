"""Fault tests with real processes and real files. Start with `crash_test`, and then read `nemesis.run`.

crash_test   kills servers under load, and reports lost writes and recovery times
nemesis/     injects a seeded plan of faults into an ensemble; `crash_test` and `upgrades` are built on it
upgrades     rolling upgrades and downgrades under load
comparison/  what real clients suffer under faults, beside Apache ZooKeeper and the last release
torture/     the client's recipes under faults
powercut/    recovery from the disk images that a power cut can leave
failpoints/  triggers each failpoint in turn
corruption/  corrupts a data directory in each way in turn
endurance    latency, memory and disk use during a long run
churn        its second mode: an ensemble's memory during a month's work, which `churn_clients` does

In each folder, `cli` is the command line.
"""
