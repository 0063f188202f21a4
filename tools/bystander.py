"""Measures how long a light client waits beside heavy ones."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "bench-fairness"}, __name__)
