"""Checks that no client loses anything when zkstore takes over from a running Apache ensemble.

cli  the command line, `python -m tools test-takeover`
run  one round: load, takeover, fault and checks
"""
