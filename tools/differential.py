"""Compares zkstore's replies with Apache ZooKeeper's."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "compare-replies"}, __name__)
