"""Runs `zkstore serve` with LMDB maps so small that a light load makes them grow.

python -m tools.crash.failpoints.small_map CLOCK_FILE serve --data-dir data
"""

import sys
from functools import partial
from typing import Final

from tools.harness.servers import clock
from zkstore.storage.store import Store

MAP_BYTES: Final = 64 << 10

if __name__ == "__main__":
    setattr(Store, "open", partial(Store.open, map_bytes=MAP_BYTES))  # noqa: B010
    clock.main(sys.argv[1:])
