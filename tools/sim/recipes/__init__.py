"""Runs the real client and its recipes in simulated processes, against the simulated servers.

process  a trio run that the simulator steps, pauses and suspends
dialer   the `dial=` that connects a client to the simulated network
program  the base class of all programs: a client, and the faults injected into one program
locks    programs that use locks, semaphores and elections, and their checker
mirrors  programs that change or mirror a subtree, and their checker
world    builds a seed's case, and runs it
"""
