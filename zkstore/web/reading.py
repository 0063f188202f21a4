"""Znodes as JSON, now or at a past point in time: one znode, its children, a subtree, or search results.

A `moment` is a zxid or a time, or "" for now. `partial_at` returns the same tree as `at`, but is faster if only a few
znodes are read. A user "may discover" a znode if listing children, from the top downwards, would reveal it.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from zkstore.common.slicing import sorted_in_steps
from zkstore.errors import NoAuthError, NoNodeError, StorageError
from zkstore.history.access import HistoryAccess
from zkstore.history.tree_at import TreeAt
from zkstore.history.trees import TreeHistory
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.paths import PROTECTED, is_reserved, join, name_of, parent_of
from zkstore.server.runtime import memory
from zkstore.web import values

ROWS_MAX: Final = 1000
FOUND_MAX: Final = 500
_LONG_BYTES: Final = 16 << 10  # An export checks that there is enough memory before each record longer than this.
_MEMORY_CHECK_INTERVAL: Final = 256
_EXCERPT_CONTEXT: Final = 60


class UserView(NamedTuple):
    """One user's view of the current and past trees.

    With `sees_sessions`, it includes who made a change, and from where. `step_aside` is `Request.step_aside` for the
    user's request.
    """

    trees: TreeHistory
    access: HistoryAccess
    sees_sessions: bool = False
    step_aside: Callable[[], None] = lambda: None

    def record(self, tree: TreeAt, path: bytes) -> bytes:
        """Return a znode's record. Raises NoNodeError, or NoAuthError if the user may not read it."""
        return self.access.read_record(tree, path, self.trees.current_record)

    def acl(self, tree: TreeAt, path: bytes, record: bytes) -> tuple[acls.Acl, ...]:
        """Return the ACL in `record`, with digests redacted unless the user may see them."""
        return self.access.visible_acl(record, record if tree.is_now else self.trees.current_record(path))

    def listable(self, tree: TreeAt, path: bytes, names: list[bytes]) -> list[bytes]:
        """Return those names of a znode's children that the user may see. A past tree hides the deleted ones."""
        if tree.is_now or self.access.is_super:
            return names
        current_of = self.trees.current_record
        return [name for name in names if self.access.may_list_child(tree.zxid, current_of(join(path, name)))]


def znode(reader: UserView, path: bytes, moment: str) -> dict[str, Any]:
    """Return a znode's data, kind, Stat and ACL, and the reader's permissions on it."""
    tree = reader.trees.partial_at(moment)
    record = reader.record(tree, path)
    current = reader.trees.current_record(path)
    return {
        "path": values.text(path),
        "zxid": zxids.text(tree.zxid),
        **values.data_value(records_.data_of(record)),
        **values.kind_value(record),
        "stat": values.stat_value(records_.stat_of(record)),
        "acl": values.acl_value(reader.acl(tree, path, record)),
        "may": _rights(reader, tree, path, records_.acl_of(record)),
        "may_restore": not current or reader.access.has_permission(acls.ALL & ~acls.READ, records_.acl_of(current)),
    }


def _rights(reader: UserView, tree: TreeAt, path: bytes, acl: tuple[acls.Acl, ...]) -> list[str]:
    """Return the reader's permissions on a znode. The permission to delete it comes from its parent's ACL."""
    found = [name for name, bit in values.PERMISSIONS if name != "delete" and reader.access.has_permission(bit, acl)]
    parent = None if path in PROTECTED else tree.get(parent_of(path))  # A protected znode cannot be deleted.
    if parent is not None and reader.access.has_permission(acls.DELETE, records_.acl_of(parent)):
        found.append("delete")
    return found


def data(reader: UserView, path: bytes, moment: str) -> bytes:
    """Return a znode's complete data."""
    return records_.data_of(reader.record(reader.trees.partial_at(moment), path)) or b""


class ChildrenQuery(NamedTuple):
    """Selects up to `most` children whose names contain `name`, starting at index `first` or centred on `around`."""

    name: str = ""
    first: int = 0
    most: int = ROWS_MAX
    around: bytes = b""


def children(reader: UserView, path: bytes, moment: str, which: ChildrenQuery) -> dict[str, Any]:
    """Return a range of children. `index` in the result is the position of `around`, or -1 if it does not exist."""
    wanted, first, most, around = which
    tree = reader.trees.partial_at(moment)
    names = tree.names(path)  # Read the names before the record, so that a past tree finds both in one scan.
    record = reader.record(tree, path)
    names = reader.listable(tree, path, names)
    total = len(names)
    if wanted:
        matches = matcher(wanted)
        names = [name for name in names if matches(name)]
    index = bisect_left(names, around)
    if around:
        first = max(0, index - most // 2)
        if index == len(names) or names[index] != around:
            index = -1

    rows = []
    shown = names[first : first + min(most, ROWS_MAX)]
    tree.prefetch([join(path, name) for name in shown])
    for name in shown:
        try:
            rows.append(values.row_value(name, reader.record(tree, join(path, name))))
        except NoAuthError:
            rows.append({"name": values.text(name), "kind": "closed", "size": -1, "num_children": 0})
        except NoNodeError:
            continue  # deleted just now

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
    """A subtree as (path, record) pairs.

    `is_whole` is False if the reader would miss znodes that are hidden from it. `zxid` is that of the last txn.
    """

    znodes: list[tuple[bytes, bytes]]
    is_whole: bool
    zxid: int


def subtree(reader: UserView, path: bytes, moment: str, count_max: int) -> Subtree:
    """Return the visible part of a subtree. Raises StorageError if it has more than `count_max` znodes."""
    tree = reader.trees.at(moment)
    reader.record(tree, path)  # Raises unless the znode exists and the user may read it.

    found: list[tuple[bytes, bytes]] = []
    is_whole = True
    parents: dict[bytes, bool] = {}
    # Past records and redacted records are not shared with the live tree, so they need extra memory.
    check_memory = memory.guard("this subtree", "Export smaller ones")
    for rows in tree.slices(path):
        for each, stored in rows:
            if len(stored) > _LONG_BYTES or not len(found) % _MEMORY_CHECK_INTERVAL:
                check_memory()
            try:
                record = reader.record(tree, each)
            except NoNodeError:
                is_hidden = not tree.is_now  # In the current tree, it was just deleted.
            except NoAuthError:
                is_hidden = True
            else:
                is_hidden = not reader.access.may_discover(tree, each, reader.trees.current_record, parents, path)
                if not is_hidden:
                    found.append((each, _redacted(reader, tree, each, record)))
            # The servers close some of their own znodes, as after a `forget`. Nobody misses those in an export of /.
            if is_hidden and (is_reserved(path) or not is_reserved(each)):
                is_whole = False
        if len(found) > count_max:
            raise StorageError(
                f"{values.text(path)} has more than {count_max:,} znodes, too many for a browser",
                advice="Export smaller subtrees, or the whole tree by `zkstore export` on the server's machine",
            )
    return Subtree(sorted_in_steps(found), is_whole, tree.zxid)


def _redacted(reader: UserView, tree: TreeAt, path: bytes, record: bytes) -> bytes:
    """Return the record with its ACL as the user may see it. A record without extra fields has the open ACL."""
    extras = records_.extras_of(record)
    if extras is None:
        return record
    acl = reader.acl(tree, path, record)
    return record if acl == extras.acl else records_.with_extras(record, extras._replace(acl=acl))


def search(reader: UserView, wanted: str, below: bytes, moment: str, *, in_values: bool) -> Iterator[dict[str, Any]]:
    """Search a subtree, and yield the matches and the progress after each slice, up to `FOUND_MAX` matches.

    If `wanted` contains a slash, it is matched against whole paths. Only znodes that the reader could find by listing
    are searched and counted. Raises NoNodeError or NoAuthError for `below`.
    """
    tree = reader.trees.at(moment)
    access = reader.access
    reader.record(tree, below)
    matches = matcher(wanted)
    is_path = "/" in wanted
    sees_all = access.is_super

    open_parents: dict[bytes, bool] = {}
    looked_at = count = 0
    for rows in tree.slices(below):
        seen = rows
        if not sees_all:
            seen = [
                (path, record)
                for path, record in rows
                if access.may_discover(tree, path, reader.trees.current_record, open_parents, below)
            ]
        looked_at += len(seen)

        found = []
        for path, record in seen:
            is_named = matches(path if is_path else name_of(path))
            # Searching the whole record avoids decoding it. `_found` then checks that the match is in the data.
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
    reader: UserView, tree: TreeAt, path: bytes, wanted: str, matches: Callable[[bytes], bool], *, is_named: bool
) -> dict[str, Any] | None:
    """Return a search result, with an excerpt if the data matches.

    Return None if the match was only in the record's metadata, or in data that the reader may not see.
    """
    value = {"path": values.text(path), "part": ""}
    try:
        record = reader.record(tree, path)
    except NoAuthError, NoNodeError:
        return value if is_named else None

    data = records_.data_of(record) or b""
    if not wanted or not matches(data):
        return value if is_named else None
    text = data.decode("utf-8", "replace")
    at = max(0, text.lower().find(wanted.lower()))
    return value | {"part": text[max(0, at - _EXCERPT_CONTEXT) : at + len(wanted) + _EXCERPT_CONTEXT]}


def matcher(wanted: str) -> Callable[[bytes], bool]:
    """Return a case-insensitive substring test for `wanted`. ASCII is compared as bytes, for speed."""
    lowered = wanted.lower()
    if lowered.isascii():
        needle = lowered.encode()
        return lambda place: needle in place.lower()
    return lambda place: lowered in place.decode("utf-8", "replace").lower()
