"""Benchmarks the web UI on a large tree."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "bench-web-ui"}, __name__)
