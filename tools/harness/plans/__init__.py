"""Generates a simulation case (servers, load and faults) from a seed, and shrinks a failing case."""
