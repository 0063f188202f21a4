"""Tests that a scrub cures a flipped bit in any file of an open store."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.crash.corruption.scrub_sweep import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
