"""Mutation tests for the simulator: known bugs are put back into the servers, and the simulator must find them.

Each mutant is a bug from ZooKeeper, etcd, a Raft library or zkstore, as a patch that lasts for one run. The simulator
must find it within the stated number of seeds, counted from 0. The same seed must pass without the patch.

Only bugs that the ordinary tests miss belong here. Patches use private members and must be repaired after every
redesign, so if a fast test can show a bug, write that test instead.

`server_bugs` patches the servers, and `client_bugs` patches the recipes of zkstore's client.
"""

from tools.sim.known_bugs.mutant import Detection, Mutant
from tools.sim.known_bugs.server_bugs import SERVER_MUTANTS

__all__ = ["SERVER_MUTANTS", "Detection", "Mutant"]
