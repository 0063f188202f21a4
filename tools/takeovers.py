"""Tests takeovers from an Apache ensemble under faults."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.apache.takeover.cli import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
