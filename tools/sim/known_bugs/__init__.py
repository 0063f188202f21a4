"""Bugs of the past, put back into the servers of the simulated world to see whether the simulator finds them.

A simulator that finds nothing proves nothing. Each exhibit is a bug of ZooKeeper, etcd, a Raft library or zkstore, as a
patch that lasts for one run. The simulator must find it within the number of seeds that it states, counted from 0, and
the same seed must find nothing without the patch.

The museum keeps only bugs that the ordinary tests do not find. Patches reach into private members, so every redesign
has to mend them: if a quick test can show a bug, write that test instead.

`client_bugs` has the bugs of clients' recipes, put into zkstore's own client.
"""

from __future__ import annotations

from tools.sim.known_bugs.mutant import Exhibit, Sighting
from tools.sim.known_bugs.server_bugs import EXHIBITS

__all__ = ["EXHIBITS", "Exhibit", "Sighting"]
