"""Encodes znodes as JSON that a browser reads without loss: 64-bit numbers become strings, and data becomes base64."""

import base64
from typing import Any, Final

from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.acl import ADMIN, CREATE, DELETE, OPEN_ACL, READ, WRITE, Acl
from zkstore.model.identity_names import identity_text, shown_id
from zkstore.model.integers import hex_text
from zkstore.model.origins import Origin
from zkstore.model.public import opens
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat

PERMISSIONS: Final = (("create", CREATE), ("delete", DELETE), ("read", READ), ("write", WRITE), ("admin", ADMIN))
DATA_BYTES_MAX: Final = 256 << 10
"""Larger data is truncated, and the browser fetches the whole value on demand."""


def text(path: bytes) -> str:
    """Decode a path or name, replacing invalid UTF-8."""
    return path.decode("utf-8", "replace")


def stat_value(stat: Stat) -> dict[str, Any]:
    """Return a Stat as JSON, with its zxids as strings."""
    return {
        "czxid": zxids.text(stat.czxid),
        "mzxid": zxids.text(stat.mzxid),
        "pzxid": zxids.text(stat.pzxid),
        "created_ms": stat.ctime_ms,
        "changed_ms": stat.mtime_ms,
        "version": stat.version,
        "children_version": stat.cversion,
        "acl_version": stat.aversion,
        "num_children": stat.num_children,
    }


def mark(record: bytes | None) -> list[Any] | None:
    """Return the Stat fields by which a tab detects that a znode has changed, or None if the znode does not exist."""
    if record is None:
        return None
    stat = records_.stat_of(record)
    return [zxids.text(stat.czxid), zxids.text(stat.mzxid), zxids.text(stat.pzxid), stat.aversion]


def kind_value(record: bytes) -> dict[str, Any]:
    """Return the znode's kind, with its TTL or owning session if it has one."""
    stat = records_.stat_of(record)
    extras = records_.extras_of(record)
    # As in ZooKeeper, special values of the owner mark containers and TTL znodes. Only the record's extra fields hold
    # those values.
    owner = stat.ephemeral_owner if extras is None else extras.owner
    if owner == records_.CONTAINER_OWNER:
        return {"kind": "container"}
    ttl_ms = records_.ttl_ms_of(owner)
    if ttl_ms is not None and not stat.ephemeral_owner:
        return {"kind": "ttl", "ttl_ms": ttl_ms}
    if owner:
        return {"kind": "ephemeral", "session": hex_text(owner)}
    return {"kind": "persistent"}


def data_value(data: bytes | None, bytes_max: int = DATA_BYTES_MAX) -> dict[str, Any]:
    """Return data as JSON, truncated if it is large. `size` is the full size, or -1 for null."""
    if data is None:
        return {"size": -1, "data": "", "is_whole": True}
    part = beginning(data, bytes_max)
    return {"size": len(data), "data": base64.b64encode(part).decode(), "is_whole": len(part) == len(data)}


def beginning(data: bytes, bytes_max: int) -> bytes:
    """Truncate data at a UTF-8 character boundary. A partial character would make text look like binary data."""
    end = bytes_max
    # A character has up to three continuation bytes, which start with the bits 10.
    while bytes_max - end < 3 and end < len(data) and data[end] & 0xC0 == 0x80:
        end -= 1
    return data[:end]


def acl_value(acl: tuple[Acl, ...]) -> list[dict[str, Any]]:
    """Return an ACL as JSON, in its order. An id that may be a bare password is hidden; `entered_acls` restores it."""
    return [
        {
            "scheme": entry.scheme,
            "id": shown_id(entry.scheme, entry.id),
            "may": [name for name, bit in PERMISSIONS if entry.perms & bit],
        }
        for entry in acl
    ]


def origin_value(origin: Origin | None) -> dict[str, Any] | None:
    """Return the address and user names of the client that made a write."""
    if origin is None:
        return None
    return {
        "address": origin.address,
        "names": [identity_text(each) for each in origin.identities],
    }


def row_value(name: bytes, record: bytes) -> dict[str, Any]:
    """Return one row of a znode listing."""
    stat = records_.stat_of(record)
    kind = kind_value(record)["kind"]
    size = int.from_bytes(record[:4], signed=True)  # A record begins with its data's length, which is -1 for null.
    return {
        "name": text(name),
        "kind": kind,
        "size": size,
        "num_children": stat.num_children,
        "changed_ms": stat.mtime_ms,
        "mark": mark(record),
        # A record without extra fields has the open ACL.
        "is_restricted": bool(records_.extras_of(record)) and bool(opens(OPEN_ACL, acl_of(record))),
    }
