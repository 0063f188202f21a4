"""Measures the lag of `zkstore observe` behind a fast fake leader."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.bench.observer_pace import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
