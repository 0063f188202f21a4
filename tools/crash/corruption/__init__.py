"""The damage sweep: corrupts a small store in every way in turn, and checks what a start and the commands do.

cli           the command line, `python -m tools test-corruption`
sample_store  the store
damage        the kinds of corruption
bad_page      a file with one unreadable page
trial         starts a server on one corrupt store, or lets a running one repair it
commands      judges what `backup`, `export`, `verify` and a repair make of that store
scrub_sweep   flips bits under an open store instead, and scrubs it; `python -m tools test-scrub`
"""
