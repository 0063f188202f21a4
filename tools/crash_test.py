"""Crashes real servers under load and checks for lost writes."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.crash.crash_test import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
