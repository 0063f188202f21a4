"""Tests that a scrub cures a flipped bit in any file of an open store."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-scrub"}, __name__)
