"""The downgrade request, which makes an ensemble write only what release 0.1.0 reads, so that it can roll back.

    /zookeeper/downgrade/order      exists while the request is active; holds the requester and any obstacles

This znode and its parent have an ACL that only the super user can set. That authenticates the request and stops others
from cancelling it. The request survives leader changes, and carrying it out needs only writes to the tree.
"""

from __future__ import annotations

import json
from typing import Final, NamedTuple

from zkstore.model.forget_requests import SUPER_ACL
from zkstore.model.record import data_of
from zkstore.model.tree import Tree

DOWNGRADE: Final = b"/zookeeper/downgrade"
ORDER: Final = DOWNGRADE + b"/order"


class DowngradeRequest(NamedTuple):
    """Who requested the downgrade, and the obstacles to it. `hindrances` is None until a leader has checked."""

    who: str
    hindrances: tuple[str, ...] | None = None


def encode(order: DowngradeRequest) -> bytes:
    """Encode the request as its znode's data."""
    return json.dumps(order._asdict(), ensure_ascii=False).encode("utf-8", "replace")


def decode(data: bytes | None) -> DowngradeRequest:
    """Decode a request, ignoring fields from later versions. Raises ValueError if it is malformed."""
    value = json.loads(data or b"")
    if not isinstance(value, dict):
        raise ValueError("not an object")
    listed = value.get("hindrances")
    return DowngradeRequest(str(value.get("who")), None if listed is None else tuple(map(str, listed)))


def find(tree: Tree) -> DowngradeRequest | None:
    """Return the active downgrade request in a tree, if any."""
    record = tree.records.get(ORDER)
    if record is None or tree.acl(ORDER) != SUPER_ACL:
        return None
    try:
        return decode(data_of(record))
    except (ValueError, TypeError, RecursionError):
        return DowngradeRequest("somebody")  # written by hand or by a later version
