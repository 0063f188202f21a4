"""Benchmarks the client's mirror against TreeCache."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "bench-mirror"}, __name__)
