"""The simulated world: clocks, disks, networks, machines and the servers on them. Start with `world`.

A server is `host`, which runs the production code on `machine`, `disk` and the links of `node`.

Everything here is deterministic. Time comes from the `Scheduler`, and randomness from a seeded `random.Random`.
"""
