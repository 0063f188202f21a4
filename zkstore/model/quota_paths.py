"""The paths of quotas in the tree. `quotas` has their limits and counts."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from zkstore.model.paths import ROOT, parent_of

QUOTA_ROOT: Final = b"/zookeeper/quota"
LIMITS_NAME: Final = b"/zookeeper_limits"
STATS_NAME: Final = b"/zookeeper_stats"
_ZOOKEEPERS: Final = b"/zookeeper"


def find(children: Mapping[bytes, Iterable[bytes]]) -> dict[bytes, None]:
    """All active quotas, for a tree that was just loaded, from each parent's `children`."""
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
    """Of a limits or stats znode, the path whose quota it describes; None for any other znode, and for the root's."""
    if not (path.startswith(QUOTA_ROOT) and path.endswith((LIMITS_NAME, STATS_NAME))):
        return None
    governed = parent_of(path)[len(QUOTA_ROOT) :]
    return governed if governed and governed != ROOT else None


def is_beyond_undo(path: bytes, *, is_there_still: bool) -> bool:
    """Whether what happened to a znode is the servers' own matter: all below /zookeeper but the quotas that people set.
    What these count comes and goes with them; between, the servers keep it right."""
    if path.startswith(QUOTA_ROOT + ROOT):
        return is_there_still and path.endswith(STATS_NAME)
    return is_zookeepers(path)


def is_zookeepers(path: bytes) -> bool:
    """Whether a znode is /zookeeper, or lies below it."""
    return path == _ZOOKEEPERS or path.startswith(_ZOOKEEPERS + ROOT)
