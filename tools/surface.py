"""Prints the public interface as JSON."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "list-public-names"}, __name__)
