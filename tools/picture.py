"""Takes the README's screenshot of the web UI."""

from pathlib import Path
from runpy import run_path

run_path(str(Path(__file__).resolve().with_name("__main__.py")), {"COMMAND": "take-screenshot"}, __name__)
