"""Every order in which a takeover can go: zkstore's own decisions, and around them a small model of Apache's servers.

What decides is the real code: `zkstore/server/takeover/participant_state.py` at each new server, `takeover.py` in the operator's
command. Crashes, cuts, delays and late thaws come between any two of their steps.

apache_model  Apache's servers: who leads, what is logged, what was acknowledged
frozen_logic  the real code, as values
world         a state of everything, what may follow, and the laws
transitions   small takeovers of which all states are tried, and long ones at random
"""
