"""The lineages of an ensemble's member, and of servers that it may meet."""

from zkstore.model.zxid import make
from zkstore.protocol.messages import EpochStart, Lineage

FOUNDED = EpochStart(1, 0, 1_000, True)
MEMBER = Lineage((FOUNDED,), make(1, 9), make(1, 9), 1, 1, make(1, 0), has_leader=False)
FORCED = Lineage((FOUNDED, EpochStart(2, make(1, 9), 5_000, True)), make(2, 4), make(2, 4), 2, 2, make(2, 0))
FORCED = FORCED._replace(has_leader=True)
MOVED = FORCED._replace(starts=(FOUNDED, EpochStart(2, make(1, 9), 5_000, False)), config_version=make(2, 1))
RESTORED = Lineage((), make(1, 5), make(1, 5), 1_001, 1, 0, is_outsider=True)
FROM_BACKUP = Lineage((EpochStart(1_002, make(1, 5), 0, True),), *[make(1_002, 3)] * 2, 1_002, 1_002, make(1_002, 0))
AHEAD = MEMBER._replace(last_zxid=make(1, 10), committed_zxid=make(1, 10))
EMPTY = Lineage((), 0, 0, 0, 0, 0)
STANDALONE = Lineage((EpochStart(0, 0, 0, False),), 5, 5, 0, 0, 0, is_outsider=True)
