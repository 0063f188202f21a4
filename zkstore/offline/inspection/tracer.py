"""Follows a few znodes through the log, from a whole tree at an earlier zxid. No other znode is read or changed.

A znode is *opened* if the names of its children are wanted too. `with_children` takes a record, the offset at which its
Stat ends (`image_end`), the increases of cversion and of numChildren, and the new pzxid.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable
from operator import attrgetter, itemgetter
from os.path import commonpath
from typing import Any, Final

from zkstore.common.slicing import batches, sorted_in_steps
from zkstore.errors import StorageError
from zkstore.model import apply, txns
from zkstore.model import paths as paths_
from zkstore.model import record as records_
from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.stat import ZERO_STAT
from zkstore.native.primitives import with_children
from zkstore.offline.inspection.overlay import partial_tree
from zkstore.offline.inspection.view import View
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment
from zkstore.storage.replay import BAD_TXN_ERRORS

Segments = Callable[[int, int], Iterable[Segment]]
"""Yields the segments between two zxids, and raises StorageError if one is missing or damaged."""


class TooLargeToTraceError(Exception):
    """Tracing would take too much memory or time. Nothing is damaged: the caller builds the whole tree instead."""


TRACE_ERRORS: Final = (TooLargeToTraceError, StorageError, *BAD_TXN_ERRORS)
"""What a tracer raises if the znodes are too large, if the files are damaged, or if the log does not fit the tree."""

_TRACED_MAX: Final = 4000  # Above this many znodes, a tracer drops those of earlier queries.
_READ_MAX: Final = 16  # How many records, which may be large, are read between two checks of their size.
# Estimates of the memory that is kept.
_CHILD_CHANGE_BYTES: Final = 16
_NAME_BYTES: Final = 100
_CHANGE_BYTES: Final = 400
_INCARNATION_BYTES: Final = 800
_BEGIN: Final = attrgetter("begin_zxid")
_PLACEHOLDER: Final = records_.make(b"", ZERO_STAT)
"""A placeholder record for znodes that must exist, but whose contents do not matter."""
_ZXID: Final = itemgetter(0)

# Indexes into a txn as a plain tuple. Scanning plain tuples is faster than building `Txn` objects.
_KIND: Final = 0
_PATH: Final = 4  # of a create, a delete, a setData or a setACL
_DATA_OR_ACL: Final = 5  # of a setData or a setACL
_CHANGES: Final = 4  # of a multi
_EPHEMERALS: Final = 4  # of a closeSession: the paths that it deletes


def can_trace(path: bytes) -> bool:
    """Return whether every change of this znode is a txn that names it. That is not so for the config and quotas."""
    return path != CONFIG and not path.startswith(QUOTA_ROOT + b"/")


def can_trace_below(top: bytes) -> bool:
    """Return whether `can_trace` holds for a whole subtree."""
    return top != ROOT and not paths_.is_reserved(top)


class ZnodeTracer:
    """Records the changes of selected znodes since `base`, so that one scan of the log serves many points in time.

    It compares no digests; see `digest_check`.

    Attributes:
        kept_bytes: an estimate of the memory in use. At `kept_bytes_max`, the older changes are dropped.
    """

    def __init__(self, base: Callable[[], View], segments: Segments, kept_bytes_max: int) -> None:
        self.base = base
        self.kept_bytes = 0
        self._segments = segments
        self._kept_bytes_max = kept_bytes_max
        self._named: set[bytes] = set()
        self._opened: set[bytes] = set()
        self._prefixes: tuple[bytes, ...] = ()  # the top of each traced subtree, with a slash
        self._incarnations: dict[bytes, list[Incarnation]] = {}
        # Each znode's newest incarnation. The root's key is b"", so that a path cut at its last slash is its parent's
        # key.
        self._current: dict[bytes, Incarnation] = {}
        # The records are known for this range of zxids.
        self._kept_from = self._read_to = 0
        self._crc = 0  # of the last segment that was read

    def trace(
        self, paths: Collection[bytes], zxid: int, *, opened: Collection[bytes] = (), tops: Collection[bytes] = ()
    ) -> None:
        """Trace these znodes up to `zxid`, the children's names of the `opened` ones, and the subtrees at `tops`.

        Raises one of `TRACE_ERRORS`.
        """
        if not (paths or opened or tops):
            return
        try:
            if not self.knows(paths, zxid, opened=opened, tops=tops):
                if len(self._named) + len(paths) > _TRACED_MAX or self.kept_bytes > self._kept_bytes_max // 4:
                    self._clear()
                self._named.update(paths, opened, tops)
                self._opened.update(opened)
                self._prefixes = tuple({*self._prefixes, *(top + b"/" for top in tops)})
                self._begin()
            if zxid > self._read_to:
                self._scan_log(zxid)
        except BaseException:
            self._clear()
            raise

    def knows(
        self, paths: Collection[bytes], zxid: int, *, opened: Collection[bytes] = (), tops: Collection[bytes] = ()
    ) -> bool:
        """Return whether `trace` can go on from where it is, instead of reading the log from the base again."""
        return (
            zxid >= self._kept_from
            and all(path in self._named or path.startswith(self._prefixes) for path in paths)
            and self._opened.issuperset(opened)
            and all((top + b"/").startswith(self._prefixes) for top in tops)
        )

    def record(self, path: bytes, zxid: int) -> bytes | None:
        """Return the record of a traced znode at `zxid`."""
        incarnation = self._incarnation_at(path, zxid)
        return None if incarnation is None else incarnation.record(zxid)

    def names(self, path: bytes, zxid: int, names_in_base: Callable[[bytes], list[bytes]]) -> list[bytes]:
        """Return the sorted names of an opened znode's children at `zxid`."""
        incarnation = self._incarnation_at(path, zxid)
        assert incarnation is not None, "an opened znode is traced from the base on"
        before = names_in_base(path) if incarnation.is_from_base else []
        changed = incarnation.changed_children(zxid)
        if not changed:
            return before
        stayed = [name for name in before if name not in changed]
        return sorted_in_steps(stayed + [name for name, is_there in changed.items() if is_there])

    def paths_below(self, top: bytes) -> list[bytes]:
        """Return the paths below a traced top at which a znode may exist."""
        prefix = top + b"/"
        return [path for path in self._incarnations if path.startswith(prefix)]

    def first_change_zxid(self, path: bytes, zxid: int) -> int | None:
        """If a znode's record at `zxid` is that of the base with some changes, return the zxid of the first one."""
        incarnation = self._incarnation_at(path, zxid)
        if incarnation is None or not incarnation.is_from_base or not 0 < incarnation.first_change_zxid <= zxid:
            return None
        return incarnation.first_change_zxid

    def _incarnation_at(self, path: bytes, zxid: int) -> Incarnation | None:
        incarnations = self._incarnations.get(path, [])
        count = bisect_right(incarnations, zxid, key=_BEGIN)
        return incarnations[count - 1] if count else None

    # --- reading ------------------------------------------------------------------------------------

    def _clear(self) -> None:
        self._named.clear()
        self._opened.clear()
        self._prefixes = ()
        self._incarnations.clear()
        self._current.clear()
        self.kept_bytes = 0

    def _begin(self) -> None:
        base = self.base()
        self._incarnations.clear()
        self._current.clear()
        self._kept_from = self._read_to = base.zxid
        self._crc = base.overlay.crc
        self.kept_bytes = 0
        for path, record in self._base_records(base):
            if path not in self._incarnations:
                self._start(Incarnation(path, base.zxid, record, has_names=path in self._opened, is_from_base=True))
                self._check_size()

    def _base_records(self, base: View) -> Iterable[tuple[bytes, bytes | None]]:
        for paths in batches(sorted(self._named), _READ_MAX):
            yield from base.get_many(paths).items()
        for prefix in self._prefixes:
            yield from base.znodes(prefix[:-1])

    def _start(self, incarnation: Incarnation) -> None:
        path = incarnation.path
        self._incarnations.setdefault(path, []).append(incarnation)
        self._current[b"" if path == ROOT else path] = incarnation
        self.kept_bytes += incarnation.start_bytes()

    def _check_size(self) -> None:
        """Raise unless the znodes alone leave half of the memory for their changes."""
        if self.kept_bytes > self._kept_bytes_max // 2:
            raise TooLargeToTraceError("the traced znodes are too many or too large")

    def _scan_log(self, zxid: int) -> None:
        current = self._current
        prefixes = self._prefixes
        read_to = self._read_to
        # A txn that concerns a traced znode names it, or a path that begins with it.
        needle = commonpath(list(self._named))
        for segment in self._segments(read_to, zxid):
            if self._crc not in (segment.prev_crc, segment.crc):  # The last scan may have ended within this segment.
                raise LookupError("the log does not continue the tree")
            self._crc = segment.crc
            if needle not in segment.data:
                continue
            for at, fields in enumerate(segments_.fields(segment), segment.first_zxid):
                # Other kinds of txn have no bytes at this index, so they are never skipped here.
                path = fields[_PATH]
                if (
                    type(path) is bytes
                    and path not in current
                    and path[: path.rfind(b"/")] not in current
                    and not (prefixes and path.startswith(prefixes))
                ):
                    continue  # Skip early, because most txns concern other znodes.
                if read_to < at <= zxid:
                    self._record_txn(at, fields)
            if self.kept_bytes > self._kept_bytes_max:
                self._drop_changes(min(segment.last_zxid, zxid))
        self._read_to = zxid

    def _drop_changes(self, zxid: int) -> None:
        """Keep only the state at `zxid`, the last txn that was read."""
        kept = [each for each in self._current.values() if each.exists or each.path in self._named]
        self._incarnations.clear()
        self._current.clear()
        self._kept_from = zxid
        self.kept_bytes = 0
        for incarnation in kept:
            incarnation.drop_changes(zxid)
            self._start(incarnation)
        self._check_size()

    def _record_txn(self, zxid: int, fields: tuple[Any, ...]) -> None:
        kind = fields[_KIND]
        if kind in {txns.SET_DATA, txns.SET_ACL}:
            path = fields[_PATH]
            key = b"" if path == ROOT else path
            if key in self._current or path.startswith(self._prefixes):
                txn: Any = segments_.txn(fields)
                self._current[key].add_change(zxid, txn)
                self.kept_bytes += _CHANGE_BYTES + len(fields[_DATA_OR_ACL] or b"")
        elif kind in {txns.CREATE, txns.CREATE_OVERFLOWING}:
            self._record_child_change(zxid, fields[_PATH], create=fields)
        elif kind == txns.DELETE:
            self._record_child_change(zxid, fields[_PATH], create=None)
        elif kind == txns.MULTI:
            for change in fields[_CHANGES]:
                self._record_txn(zxid, change)
        elif kind == txns.CLOSE_SESSION:
            for path in fields[_EPHEMERALS]:
                self._record_child_change(zxid, path, create=None)
        elif kind not in txns.RECORDS:
            raise LookupError("a newer release has written this txn")

    def _record_child_change(self, zxid: int, path: bytes, create: tuple[Any, ...] | None) -> None:
        """Record that `path` was created by the txn `create`, or was deleted if that is None."""
        parent = self._current.get(path[: path.rfind(b"/")])
        if parent is not None:
            if create is not None and create[_KIND] == txns.CREATE_OVERFLOWING:
                raise LookupError("a sequence counter has overflowed")
            parent.add_child_change(zxid, path, -1 if create is None else 1)
            self.kept_bytes += _CHILD_CHANGE_BYTES if parent.names is None else _NAME_BYTES
        if path in self._current or path.startswith(self._prefixes):
            existed = path in self._current and self._current[path].exists
            if existed != (create is None):
                raise LookupError("the log does not fit the tree")
            start: Any = None if create is None else segments_.txn(create)
            self._start(Incarnation(path, zxid, start, has_names=path in self._opened, is_from_base=False))


class Incarnation:
    """The changes of one znode from its creation, or from the tracer's base, until it is deleted.

    Attributes:
        begin_zxid: the zxid at which it starts.
        exists: False if this stands for a time without a znode at the path.
        first_change_zxid: the zxid of its first change, or 0.
        names: the children that were created or deleted, in order, or None if names are not needed.
    """

    __slots__ = (
        "_acls",
        "_changed_earlier",
        "_child_zxids",
        "_counts",
        "_sets",
        "_start",
        "begin_zxid",
        "exists",
        "first_change_zxid",
        "is_from_base",
        "names",
        "path",
    )

    def __init__(
        self, path: bytes, begin_zxid: int, start: bytes | txns.CreateTxn | None, *, has_names: bool, is_from_base: bool
    ) -> None:
        """`start` is the initial record or the txn that created the znode, or None if the znode did not exist."""
        self.path = path
        self.begin_zxid = begin_zxid
        self.exists = start is not None
        self.first_change_zxid = 0
        self.is_from_base = is_from_base
        self.names: list[bytes] | None = [] if has_names else None
        self._start = start
        self._sets: list[tuple[int, txns.Change]] = []
        self._acls: list[tuple[int, txns.Change]] = []
        self._changed_earlier: dict[bytes, bool] = {}  # `changed_children` as of the last `drop_changes`
        # The zxid of each create or delete of a child. `_counts[n]` is the net gain in children after n of them.
        self._child_zxids = array("q")
        self._counts = array("q", (0,))

    def start_bytes(self) -> int:
        """Estimate the memory that this needs without any change."""
        content = self._start.data if isinstance(self._start, txns.CreateTxn) else self._start
        return _INCARNATION_BYTES + len(self.path) + len(content or b"") + _NAME_BYTES * len(self._changed_earlier)

    def add_change(self, zxid: int, txn: txns.SetDataTxn | txns.SetAclTxn) -> None:
        """Record a setData or a setACL."""
        self._note_change(zxid)
        (self._sets if txn.kind == txns.SET_DATA else self._acls).append((zxid, txn))

    def add_child_change(self, zxid: int, child: bytes, difference: int) -> None:
        """Record that a child was created (1) or deleted (-1)."""
        self._note_change(zxid)
        self._child_zxids.append(zxid)
        self._counts.append(self._counts[-1] + difference)
        if self.names is not None:
            self.names.append(paths_.name_of(child))

    def drop_changes(self, zxid: int) -> None:
        """Replace the changes, the last of which is at or before `zxid`, with their result."""
        self._start = self.record(zxid)
        self._changed_earlier = self.changed_children(zxid)
        for changes in (self._sets, self._acls, self._child_zxids, self.names or []):
            del changes[:]
        del self._counts[1:]

    def record(self, zxid: int) -> bytes | None:
        """Return the record at a zxid within this incarnation, or None if the znode did not exist."""
        start = self._initial_record()
        if start is None:
            return None
        changes = []  # the last setData and the last setACL up to `zxid`
        for of_one_kind in (self._sets, self._acls):
            count = bisect_right(of_one_kind, zxid, key=_ZXID)
            if count:
                changes.append(of_one_kind[count - 1])
        if changes:
            tree = partial_tree({ROOT: _PLACEHOLDER, self.path: start}, {})
            for at, txn in changes:
                apply.change(tree, at, txn)
            start = tree.records[self.path]
        child_changes = bisect_right(self._child_zxids, zxid)
        if not child_changes:
            return start
        return with_children(
            start,
            records_.image_end(start),
            child_changes,
            self._counts[child_changes],
            self._child_zxids[child_changes - 1],
        )

    def changed_children(self, zxid: int) -> dict[bytes, bool]:
        """Map the name of each child created or deleted up to `zxid` to whether it existed at `zxid`."""
        count = bisect_right(self._child_zxids, zxid)
        return self._changed_earlier | {
            name: self._counts[number + 1] > self._counts[number]
            for number, name in enumerate((self.names or ())[:count])
        }

    def _note_change(self, zxid: int) -> None:
        if not self.exists:
            raise LookupError("the log does not fit the tree")
        self.first_change_zxid = self.first_change_zxid or zxid

    def _initial_record(self) -> bytes | None:
        if isinstance(self._start, txns.CreateTxn):
            tree = partial_tree({ROOT: _PLACEHOLDER, paths_.parent_of(self.path): _PLACEHOLDER}, {})
            self._start = apply.create(tree, self.begin_zxid, self._start)
        return self._start
