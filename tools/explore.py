"""Model-checks consensus and takeovers."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.sim.explore import main

if __name__ == "__main__":
    sys.exit(main())
