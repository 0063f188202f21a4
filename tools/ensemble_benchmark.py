"""Benchmarks three-server ensembles. The same as `benchmark.py --servers 3`."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.bench.benchmark import main

if __name__ == "__main__":
    sys.exit(main(["--servers", "3", *sys.argv[1:]]))
