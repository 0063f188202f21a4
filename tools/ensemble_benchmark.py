"""Benchmarks three-server ensembles. The same as `benchmark.py --servers 3`."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "benchmark --servers 3"}, __name__)
