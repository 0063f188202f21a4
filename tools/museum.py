"""Checks that the simulator finds known bugs."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "find-known-bugs"}, __name__)
