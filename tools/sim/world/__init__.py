"""The simulated world: clocks, disks, networks, machines and the servers on them. Start with `world`.

Everything here is deterministic. Time comes from the `Scheduler`, and randomness from a seeded `random.Random`.
"""
