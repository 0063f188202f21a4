"""Tests `zkstore observe` on an Apache ensemble under faults."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-observer"}, __name__)
