"""A program that prints how many objects, and references to shared objects, a round of scenarios leaks.

The counts are process-wide, so under pytest the threads and garbage of other tests would disturb them.
"""

import gc
import sys
from array import array

from tests.native import scenario
from tests.native.replay import replay
from zkstore import native
from zkstore.model.acl import OPEN_ACL
from zkstore.model.paths import ROOT
from zkstore.model.txns import CreateTxn
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import UNKNOWN_TXN

SHARED = None, True, False, 0, 1, 5, b"", (), ROOT, OPEN_ACL, UNKNOWN_TXN, Proposal, ClientConnection, CreateTxn


def run_and_count(scripts: list[list[object]], counts: array[int]) -> None:
    """An array holds no objects, so the counts do not count themselves."""
    for script in scripts * 2:  # The number of blocks can alternate by one between rounds, whereas a leak adds up.
        replay(script)
    sys._clear_type_cache()
    gc.collect()
    counts[:] = array("q", [sys.getallocatedblocks(), *map(sys.getrefcount, SHARED)])


if __name__ == "__main__":
    assert native.is_used()
    recorded = [scenario.run(kind, seed).script for seed, kind in enumerate([*scenario.KINDS] * 2)]
    before, after = array("q", [0]), array("q", [0])
    for counts in (before, after) * 3:  # The interpreter fills its caches in the first rounds.
        run_and_count(recorded, counts)
    sys.stdout.write(" ".join(str(late - early) for early, late in zip(before, after, strict=True)))
