"""A model checker for takeovers: zkstore's real decision logic, run against a small model of Apache's servers.

The code under test is each new server's `ParticipantState` and the `Coordinator` in the operator's command. Crashes,
partitions, delays and late resumptions can come between any two of their steps.

apache_model  Apache's servers: the leader, the logs, and the acknowledged txns
frozen_logic  the real code's state as immutable values
world         the global state, its transitions, and the invariants
transitions   exhaustive search of small takeovers, and random walks through long ones
"""
