"""Checks that latency, memory and disk use stay flat under load."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-endurance"}, __name__)
