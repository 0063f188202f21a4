"""Tests recovery from simulated power cuts."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-power-cuts"}, __name__)
