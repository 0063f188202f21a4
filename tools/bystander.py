"""Measures how long a light client waits beside heavy ones."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.bench.bystander import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
