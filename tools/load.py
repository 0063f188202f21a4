"""Generates load on a running server."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.bench.load_command import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
