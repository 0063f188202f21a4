"""Deterministic simulation: the production code on simulated clocks, disks and networks. A seed reproduces a run.

Start with `simulation`, which runs one case, and then read `world.world`.

simulate         the simulator's command line
simulation       runs one case, or a range of seeds
workers          spreads seeds over several processes
world/           the simulated machines, and the servers on them
recipes/         the real client and its recipes in that world
known_bugs/      known bugs, put back in to check that the simulator finds them
explore          the model checker's command line
exploration/     the model checker: every interleaving of a small consensus scenario
takeover_model/  the same for a takeover from an Apache ensemble

Fault plans, simulated clients and checkers are in `tools.harness`, because the crash tests use them too.
"""
