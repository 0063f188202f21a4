"""Refuses a znode's path in the place of a new local file, as in `zkstore restore FILE /shop`.

Both kinds of path look alike. So a path counts as a znode's only if the disk lacks it and the tree has it.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.errors import StorageError
from zkstore.model import paths
from zkstore.offline.inspection.source import Source

_OWN_ZNODE: Final = "/zookeeper"
"""Every tree has this znode, and many machines keep their data in a directory of that name."""


def may_be_znode(target: Path) -> bool:
    """Return whether `target` is a valid path for a user's znode, and nothing on the disk has that name."""
    if paths.invalid_reason(os.fsencode(target)) or target.is_relative_to(_OWN_ZNODE):
        return False
    return not os.path.lexists(target)


def is_znode_of(source: Source, zxid: int | None, target: Path) -> bool:
    """Return whether `target` is a znode of the tree at `zxid`, and nothing on the disk."""
    if not may_be_znode(target):
        return False
    with suppress(StorageError):  # The command's own reads report the damage.
        return source.traced_view(zxid).get(os.fsencode(target)) is not None
    return False


def refusal(target: Path, advice: str) -> StorageError:
    """Return the error for a znode's path in the place of a local one."""
    message = "this is a znode's path, but here it would name something new on this machine's disk; nothing was written"
    return StorageError(message, where=target, advice=advice)
