"""Tests the client's recipes under faults."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-recipes"}, __name__)
