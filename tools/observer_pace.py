"""Measures the lag of `zkstore observe` behind a fast fake leader."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "bench-observer-lag"}, __name__)
