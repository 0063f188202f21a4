"""The paths of quota znodes. Limits and usage are in `quotas`."""

from collections.abc import Iterable, Mapping
from typing import Final

from zkstore.model.paths import ROOT, is_reserved, parent_of

QUOTA_ROOT: Final = b"/zookeeper/quota"
LIMITS_NAME: Final = b"/zookeeper_limits"
STATS_NAME: Final = b"/zookeeper_stats"


def find(children: Mapping[bytes, Iterable[bytes]]) -> dict[bytes, None]:
    """Return the paths with an active quota in a freshly loaded tree, given each parent's `children`."""
    governed_paths: dict[bytes, None] = {}
    generation = [QUOTA_ROOT]
    while generation:
        generation = [child for parent in generation for child in children.get(parent, ())]
        for path in generation:
            governed = governed_by(path)
            if governed is not None and path.endswith(LIMITS_NAME):
                governed_paths[governed] = None
    return governed_paths


def governed_by(path: bytes) -> bytes | None:
    """Return the path that a limits or stats znode describes. Return None for other znodes, and if that path is /.

    For example, /zookeeper/quota/app/zookeeper_limits describes /app.
    """
    if not (path.startswith(QUOTA_ROOT) and path.endswith((LIMITS_NAME, STATS_NAME))):
        return None
    governed = parent_of(path)[len(QUOTA_ROOT) :]
    return governed if governed and governed != ROOT else None


def is_exempt_from_undo(path: bytes, *, is_there_still: bool) -> bool:
    """Return whether `history.undo` must skip a znode: everything under /zookeeper, except the quotas that users set.

    A stats znode is created and deleted with its quota. If it still exists (`is_there_still`), it is skipped too,
    because the servers maintain its data.
    """
    if path.startswith(QUOTA_ROOT + b"/"):
        return is_there_still and path.endswith(STATS_NAME)
    return is_reserved(path)
