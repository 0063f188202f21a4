"""Takes the README's screenshot of the web UI."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tools.release.screenshot import main

if __name__ == "__main__":
    sys.exit(main())
