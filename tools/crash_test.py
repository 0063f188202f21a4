"""Crashes real servers under load and checks for lost writes."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "test-crashes"}, __name__)
