"""zkstore: a durable coordination server that speaks the Apache ZooKeeper client protocol.

`manual/architecture.md` has the map of the packages.
"""

import sys

# pip imports this package's build backend before it checks `requires-python`. So even Python 3.6 must be able to run
# this file as far as the message below.
if sys.hexversion < 0x030F0000:
    raise SystemExit(
        f"zkstore needs Python 3.15 or later, not {sys.version.split()[0]}: install one, as"
        " zkstore/manual/install.md shows, and make a new virtual environment with it."
        " Delete the old one first, or it keeps its Python."
    )

from zkstore.version import VERSION

__version__ = VERSION

__all__ = ["VERSION", "__version__"]
