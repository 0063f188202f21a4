"""Benchmarks zkstore against Apache ZooKeeper or an earlier release."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "benchmark"}, __name__)
