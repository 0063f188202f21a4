"""Records the history of a run, and checks it against the consistency rules. Start with `check`.

history           what clients sent and received, and what servers applied
check             checks a whole history against all rules
replay            reapplies all committed txns to a model tree
comparison        compares replies and watch events with the tree at their zxid
expected_replies  an independent model of requests
watches           an independent model of watches
history_reads     an independent model of who may read history; `tree_states` holds its past trees
local_sessions    checks the expiry of local sessions
reconfig          checks that a reconfig did what was requested
invariants        checks the consensus invariants across all servers, at every step; `definitions` states them
failover          checks the rules for sessions; `progress` does so while servers stay slow
rolling           checks rolling restarts; `outages` finds their gaps in service
verdict           the violations, and how often each rule was checked

The simulator and the tests with real servers use the same rules.
"""
