"""Checks that no client loses anything when zkstore takes over from a running Apache ensemble.

cli  the command line, `tools/takeovers.py`
run  one round: load, takeover, fault and checks
"""
