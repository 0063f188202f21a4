"""The real client and its recipes, in programs on simulated machines, beside the simulated servers.

process  a trio run that the world's agenda steps, pauses and puts to sleep
dialer   the `dial=` that leads into the simulated network
program  what all programs share: a client, and the faults that strike one program
locks    programs that take locks, leases and leads, and what must hold for them
mirrors  programs that change a subtree or mirror it, and what must hold for them
world    the plan of a seed, and one run
"""
