"""Warns before a starting server exceeds its memory limit, because the OOM killer leaves nothing in the server's log.

The start continues anyway, since the memory needed is only estimated, and only a running server can delete znodes.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from zkstore.errors import StorageError
from zkstore.server.runtime import memory
lazy from zkstore.offline.inspection.stored_image import StoredImage

logger = logging.getLogger(__name__)

_EXPANSION_MAX: Final = 10  # No tree takes this many times its file's size in memory.
_NEARLY_FULL: Final = 0.9
_ADVISED_FACTOR: Final = 1.5  # It leaves room for the reserve of `memory.MemoryBudget`.
_POLL_S: Final = 0.01
_CONSEQUENCE: Final = (
    "If the log ends here, the kernel has killed the server for that. Raise the limit (the container's, or"
    " --memory-bytes-max)"
)


@contextmanager
def watched(checkpoint: Path, bytes_max: int | None) -> Iterator[None]:
    """Log an error if the checkpoint will not fit. Otherwise, warn if memory nears the limit in the `with` block.

    The second check is needed because the memory for the txns after the checkpoint is unknown until they are replayed.
    """
    with memory.limited_to(bytes_max):
        limit_bytes = memory.current_limit().own_bytes
    has_start_ended = threading.Event()
    if _check_checkpoint(checkpoint, limit_bytes):
        with suppress(RuntimeError):  # The system refuses another thread.
            threading.Thread(
                target=_watch, args=(limit_bytes, has_start_ended), name="memory at start", daemon=True
            ).start()
    try:
        yield
    finally:
        has_start_ended.set()


def _check_checkpoint(path: Path, limit_bytes: int) -> bool:
    """Return whether the checkpoint is likely to fit into memory, and log an error if not."""
    try:
        file_bytes = (path / "data.mdb").stat().st_size
        if memory.resident_bytes() + _EXPANSION_MAX * file_bytes <= limit_bytes:
            return True
        with closing(StoredImage(path, "checkpoint")) as image:
            znodes = image.znodes
            counts = image.counts
    except OSError, StorageError:  # There is no checkpoint, or it is damaged, which recovery will report.
        return True

    if counts:
        tree_bytes = memory.estimate_bytes(counts.data_bytes, znodes)
    else:
        # A restored or received checkpoint may have no counts. But it has no free pages, so its size is a good guide.
        tree_bytes = max(memory.estimate_bytes(data_bytes=0, znodes=znodes), file_bytes)
    needed_bytes = memory.resident_bytes() + tree_bytes
    if needed_bytes > limit_bytes:
        logger.error(
            "memory: loading %d znodes needs about %d MiB, but the limit is %d MiB. %s to at least %d MiB",
            znodes,
            needed_bytes >> 20,
            limit_bytes >> 20,
            _CONSEQUENCE,
            int(needed_bytes * _ADVISED_FACTOR) >> 20,
        )
    return needed_bytes <= limit_bytes


def _watch(limit_bytes: int, has_start_ended: threading.Event) -> None:
    while not has_start_ended.wait(_POLL_S):
        if (used_bytes := memory.resident_bytes()) > limit_bytes * _NEARLY_FULL:
            logger.warning(
                "memory: the tree is still loading, and the server has taken %d MiB of %d MiB. %s",
                used_bytes >> 20,
                limit_bytes >> 20,
                _CONSEQUENCE,
            )
            return
