"""Inspects a data directory, a snapshot or a backup. The same as `zkstore inspect`."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from zkstore.cli.inspect.program import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
