"""Benchmarks, the simulator, crash tests and release helpers. They run from a checkout and are not installed.

README.md lists every program. The files in this directory are only launchers, and the code is in the folders.
"""
