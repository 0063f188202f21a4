"""Znodes as JSON, now or at a past moment: one znode, some of its children, a subtree, or the results of a search."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from zkstore.errors import NoAuthError, NoNodeError, StorageError
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.paths import PROTECTED, join, name_of, parent_of
from zkstore.page import values
from zkstore.past.asker import HistoryAsker
from zkstore.past.tree_at import TreeAt
from zkstore.past.trees import Trees
from zkstore.server import memory

ROWS_MAX: Final = 1000
FOUND_MAX: Final = 500
_LONG_BYTES: Final = 16 << 10
_ROWS_A_LOOK: Final = 256
_AROUND: Final = 60


class PageReader(NamedTuple):
    """A visitor and the trees that it reads. With `sees_people`, it also sees who changed what, and from where."""

    trees: Trees
    asker: HistoryAsker
    sees_people: bool = False

    def record(self, tree: TreeAt, path: bytes) -> bytes:
        """A znode's record. Raises NoNodeError, and NoAuthError where it is closed."""
        return self.asker.record(tree, path, self.trees.today)

    def acl(self, tree: TreeAt, path: bytes, record: bytes) -> tuple[acls.Acl, ...]:
        """The ACL in a `record`, as far as the reader may see its digests."""
        return self.asker.acl(record, record if tree.is_now else self.trees.today(path))


def znode(reader: PageReader, path: bytes, moment: str) -> dict[str, Any]:
    """All there is to know of one znode."""
    tree = reader.trees.quick(moment)
    record = reader.record(tree, path)
    return {
        "path": values.text(path),
        "zxid": zxids.text(tree.zxid),
        **values.data_value(records_.data_of(record)),
        **values.kind_value(record),
        "stat": values.stat_value(records_.stat_of(record)),
        "acl": values.acl_value(reader.acl(tree, path, record)),
        "may": _rights(reader, tree, path, records_.acl_of(record)),
    }


def _rights(reader: PageReader, tree: TreeAt, path: bytes, acl: tuple[acls.Acl, ...]) -> list[str]:
    """What the reader may do with it by the ACLs; to delete a znode is its parent's to allow."""
    found = [name for name, bit in values.PERMISSIONS if name != "delete" and reader.asker.may(bit, acl)]
    parent = None if path in PROTECTED else tree.get(parent_of(path))
    if parent is not None and reader.asker.may(acls.DELETE, records_.acl_of(parent)):
        found.append("delete")
    return found


def data(reader: PageReader, path: bytes, moment: str) -> bytes:
    """A znode's data, however long."""
    return records_.data_of(reader.record(reader.trees.quick(moment), path)) or b""


class Which(NamedTuple):
    """`most` of the children whose names contain `name`: from number `first` on, or around the child `around`."""

    name: str = ""
    first: int = 0
    most: int = ROWS_MAX
    around: bytes = b""


def children(reader: PageReader, path: bytes, moment: str, which: Which) -> dict[str, Any]:
    """Some children. `index` is that of the one that they are `around`, -1 if it is not there."""
    wanted, first, most, around = which
    tree = reader.trees.quick(moment)
    names = tree.names(path)  # before the record, so that a tree of the past finds both in one go
    record = reader.record(tree, path)
    if not tree.is_now and not reader.asker.is_super:
        today = reader.trees.today
        names = [name for name in names if reader.asker.names_child(tree.zxid, today(join(path, name)))]
    total = len(names)
    if wanted:
        matches = matcher(wanted)
        names = [name for name in names if matches(name)]
    index = bisect_left(names, around)
    if around:
        first = max(0, index - most // 2)
        index = index if names[index : index + 1] == [around] else -1
    rows = []
    shown = names[first : first + min(most, ROWS_MAX)]
    tree.expect([join(path, name) for name in shown])
    for name in shown:
        try:
            rows.append(values.row_value(name, reader.record(tree, join(path, name))))
        except NoAuthError:
            rows.append({"name": values.text(name), "kind": "closed", "size": -1, "num_children": 0})
        except NoNodeError:
            continue  # gone this moment
    return {
        "zxid": zxids.text(tree.zxid),
        "mark": values.mark(record),
        "total": total,
        "matching": len(names),
        "first": first,
        "index": index if around else None,
        "rows": rows,
    }


class Subtree(NamedTuple):
    """A znode and all below it, as (path, record); `is_whole` unless some of them are closed to the reader. `zxid` is
    that of the last txn in it."""

    znodes: list[tuple[bytes, bytes]]
    is_whole: bool
    zxid: int


def subtree(reader: PageReader, path: bytes, moment: str, count_max: int) -> Subtree:
    """What the reader sees of a subtree. Raises StorageError where it is more than `count_max`."""
    tree = reader.trees.at(moment)
    reader.record(tree, path)
    found: list[tuple[bytes, bytes]] = []
    is_whole = True
    parents: dict[bytes, bool] = {}
    demand_room = memory.guard("this subtree", "Export smaller ones")  # Past and redacted records are copies.
    for rows in tree.slices(path):
        for each, stored in rows:
            if len(stored) > _LONG_BYTES or not len(found) % _ROWS_A_LOOK:
                demand_room()
            try:
                record = reader.record(tree, each)
            except NoNodeError:
                is_whole = is_whole and tree.is_now  # today it has just gone; in the past it is hidden
                continue
            except NoAuthError:
                is_whole = False
                continue
            if reader.asker.finds(tree, each, reader.trees.today, parents):
                found.append((each, _redacted(reader, tree, each, record)))
            else:
                is_whole = False
        if len(found) > count_max:
            raise StorageError(
                f"{values.text(path)} has more than {count_max:,} znodes, too many for a browser",
                advice="Export smaller subtrees, or the whole tree by `zkstore export` on the server's machine",
            )
    return Subtree(sorted(found), is_whole, tree.zxid)


def _redacted(reader: PageReader, tree: TreeAt, path: bytes, record: bytes) -> bytes:
    extras = records_.extras_of(record)
    if extras is None or (acl := reader.acl(tree, path, record)) == extras.acl:
        return record
    data, stat = records_.data_of(record), records_.stat_of(record)
    return records_.make(data, stat, acl, extras.owner, has_overflowed=extras.has_overflowed)


def search(reader: PageReader, wanted: str, below: bytes, moment: str, *, in_values: bool) -> Iterator[dict[str, Any]]:
    """The matches and the progress after each slice of the tree; at most `FOUND_MAX` in all.

    With a slash in it, `wanted` is looked for in whole paths. Only znodes that the reader would find by listing are
    looked at, and counted. Raises NoNodeError and NoAuthError for `below`.
    """
    tree, asker = reader.trees.at(moment), reader.asker
    reader.record(tree, below)
    matches = matcher(wanted)
    is_path, sees_all = "/" in wanted, asker.is_super
    open_parents: dict[bytes, bool] = {}
    looked_at = count = 0
    for rows in tree.slices(below):
        seen = [row for row in rows if sees_all or asker.finds(tree, row[0], reader.trees.today, open_parents, below)]
        looked_at += len(seen)
        found = []
        for path, record in seen:
            is_named = matches(path if is_path else name_of(path))
            if not is_named and not (in_values and matches(record)):
                continue
            value = _found(reader, tree, path, wanted if in_values else "", matches, is_named=is_named)
            if value is None:
                continue
            found.append(value)
            count += 1
            if count == FOUND_MAX:
                break
        yield {"found": found, "looked_at": looked_at, "is_cut": count == FOUND_MAX}
        if count == FOUND_MAX:
            return


def _found(
    reader: PageReader, tree: TreeAt, path: bytes, wanted: str, matches: Callable[[bytes], bool], *, is_named: bool
) -> dict[str, Any] | None:
    """A znode that matches, with the part of its data that does; None if only what stands beside the data matches, or
    data that the reader may not see."""
    value = {"path": values.text(path), "part": ""}
    try:
        record = reader.record(tree, path)
    except (NoAuthError, NoNodeError):
        return value if is_named else None
    data = record[4 : 4 + max(0, int.from_bytes(record[:4], signed=True))]
    if not wanted or not matches(data):
        return value if is_named else None
    text = data.decode("utf-8", "replace")
    at = max(0, text.lower().find(wanted.lower()))
    return value | {"part": text[max(0, at - _AROUND) : at + len(wanted) + _AROUND]}


def matcher(wanted: str) -> Callable[[bytes], bool]:
    """A test whether `wanted` occurs in a name or in data, ignoring case. ASCII is compared as bytes, for speed."""
    lowered = wanted.lower()
    if lowered.isascii():
        needle = lowered.encode()
        return lambda place: needle in place.lower()
    return lambda place: lowered in place.decode("utf-8", "replace").lower()
