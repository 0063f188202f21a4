"""The damage sweep: corrupts a small store in every way in turn, and checks what startup and `zkstore verify` do.

cli           the command line, `tools/damage_sweep.py`
sample_store  the store
damage        the kinds of corruption
bad_page      a file with one unreadable page
trial         runs startup and `verify` on one corrupt store
scrub_sweep   flips bits under an open store instead, and scrubs it; `tools/scrub_sweep.py`
"""
