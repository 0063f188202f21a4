"""Checks that the simulator finds known bugs."""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
os.environ["ZKSTORE_COMPILED"] = "false"  # Compiled code cannot be patched.

from tools.sim.known_bugs.cli import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
