"""A sample order for a takeover."""

from zkstore.server.takeover.participant_state import TakeoverRequest

HELD = (("zk1", 3888), ("zk2", 3888))
ORDER = TakeoverRequest("0123456789abcdef" * 2, 5, HELD, 1_000, 1_700_000_000_000)
