"""The znodes of a subtree whose ACLs differ from that of its top, among those that the user may find."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final

from zkstore.model.acl import ADMIN, OPEN_ACL, READ, Acl
from zkstore.model.paths import parent_of
from zkstore.model.record import acl_of
from zkstore.web import values
from zkstore.web.reading import UserView

_SCANNED_MAX: Final = 50_000
_SHOWN_MAX: Final = 20


def other_acls(reader: UserView, top: bytes) -> Iterator[dict[str, Any]]:
    """Search the current tree, one slice at a time. Each item is the complete result so far.

    Each ACL comes with its number of znodes, and the first of those whose parents have another ACL. The open ACL is
    listed first. An ACL that the user may not read is null.
    """
    tree, access = reader.trees.current(), reader.access

    def shown_acl(record: bytes | None) -> tuple[Acl, ...] | None:
        if record is None or not access.has_permission(READ | ADMIN, acl_of(record)):
            return None
        return access.visible_acl(record, record)

    own = shown_acl(reader.record(tree, top))
    counts = Counter[tuple[Acl, ...] | None]()
    tops = defaultdict[tuple[Acl, ...] | None, list[str]](list)
    open_parents: dict[bytes, bool] = {}
    looked_at = 0
    for rows in tree.slices(top):
        is_cut = looked_at >= _SCANNED_MAX
        for path, record in () if is_cut else rows:
            acl = shown_acl(record)
            if acl != own and access.may_discover(tree, path, reader.trees.current_record, open_parents, top):
                counts[acl] += 1
                if shown_acl(tree.get(parent_of(path))) != acl:
                    tops[acl].append(values.text(path))
        looked_at += len(rows)
        listed = sorted(counts, key=lambda acl: acl != OPEN_ACL)[:_SHOWN_MAX]
        found = [_value(acl, counts[acl], tops[acl]) for acl in listed]
        yield {"acls": found, "is_cut": is_cut or len(counts) > len(listed)}
        if is_cut:
            return


def _value(acl: tuple[Acl, ...] | None, count: int, tops: list[str]) -> dict[str, Any]:
    return {"acl": acl and values.acl_value(acl), "count": count, "tops": tops[:_SHOWN_MAX], "top_count": len(tops)}
