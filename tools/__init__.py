"""Benchmarks, the simulator, crash tests and release helpers. They run from a checkout and are not installed.

`python -m tools` lists every command. The files in this directory are only launchers; the code is in the folders.
"""
