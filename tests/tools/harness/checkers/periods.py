"""An ensemble of three, and the periods in which the checkers of sessions see it."""

from dataclasses import replace
from random import Random

from tools.harness.checkers.failover import Period
from tools.harness.plans import plan as planning
from tools.harness.plans.failover import clean_changes
from zkstore.consensus import membership

CONFIG = membership.parse("\n".join(f"server.{one}=h{one}:2888:3888" for one in (1, 2, 3)))
ALL = frozenset(CONFIG.voters)
WELL = Period(0, CONFIG, ALL, True, 1, ALL, frozenset(), False)
CUT_OFF = WELL._replace(sound=ALL - {1})
CASE = replace(clean_changes(planning.make(0), Random(0)), latency_us=300, jitter_us=50, disk_us=100, far_server=0)
NO_QUORUM = WELL._replace(sound=frozenset({2}))
