"""Runs a three-server Apache ZooKeeper ensemble."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.harness.servers.apache_ensemble import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
