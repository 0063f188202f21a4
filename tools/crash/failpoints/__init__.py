"""The failpoint sweep: one or three real servers hit every failpoint in turn, under clients whose history is checked.

cli        the command line, `python -m tools test-failpoints`
trial      one failpoint with one action: load, fault, restart and checks
loads      the workloads that reach the failpoints
small_map  `zkstore serve` with LMDB maps so small that they have to grow
"""
