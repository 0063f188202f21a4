"""Tests that a corrupt data directory is detected."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-corruption"}, __name__)
