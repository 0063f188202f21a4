"""Runs a three-server Apache ZooKeeper ensemble."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "start-apache"}, __name__)
