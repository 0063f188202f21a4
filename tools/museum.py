"""Checks that the simulator finds known bugs."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.sim.known_bugs.cli import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
