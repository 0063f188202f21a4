"""The tree: every znode and every session, in memory, as of one zxid.

`records` holds each znode's record by its path; everything else is an index over it that `Tree.load`
can rebuild. Only `model.apply` changes a tree, through the few verbs below, and calls `seal` after each
segment. What has changed since then is in `touched`, with what was there before, which serves two ends:

- the digest of the whole tree is kept by difference: its cost is the number of changed znodes;
- a checkpoint writes only these znodes. It takes them from a `capture`, in slices, while the tree moves on.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from struct import Struct
from struct import error as StructError
from typing import Final, NamedTuple, TypeAlias

from zkstore.checksum import crc32
from zkstore.errors import DamageError
from zkstore.model import quota_paths
from zkstore.model import record as records_
from zkstore.model import slices as slices_
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.capture import Capture
from zkstore.model.late_counts import LateCounts
from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.record import IMAGE_OVERHEAD, Extras
from zkstore.model.sessions import SessionRecord as SessionRecord
from zkstore.model.sessions import session_digest as session_digest
from zkstore.model.stat import OWNER_FROM_END, Stat

DIGEST_MASK: Final = 0xFFFFFFFFFFFFFFFF
"""A tree's digest is a sum in 64 bits."""
_OWNER: Final = Struct(">q")

_SLICE: Final = 256
_GAPPY_BYTES: Final = 200  # for each path; a dict that has just grown takes up to 120
_FEW: Final = 64

READ_ONLY_ACL: Final = (Acl(1, "world", "anyone"),)


class Sums(NamedTuple):
    """What is known of records before they are a tree's.

    Attributes:
        odd: the paths of all that may have an owner, or anything after their image; in order.
        digest: the sum of their digests.
        data_bytes: the lengths of all paths and records, without `IMAGE_OVERHEAD` for each.
    """

    odd: Sequence[bytes]
    digest: int
    data_bytes: int


SumUp: TypeAlias = "Callable[[dict[bytes, bytes | None], dict[bytes, bytes], dict[bytes, bytes | None]], int]"


def sum_up(touched: dict[bytes, bytes | None], records: dict[bytes, bytes], dirty: dict[bytes, bytes | None]) -> int:
    """Put the present records of the `touched` znodes into `dirty`, and return what they change in the digest."""
    get, crc = records.get, crc32
    change = 0
    for path, before in touched.items():
        path_crc = crc(path)
        after = dirty[path] = get(path)
        if after is not None:
            change += crc(after, path_crc)
        if before is not None:
            change -= crc(before, path_crc)
    return change


class Tree:
    """All znodes and sessions as of `zxid`.

    Attributes:
        records: path to record, for every znode; the root's path is b"/".
        special: path to extras, for the few znodes that have any.
        children: parent's path to its children's full paths, in order of creation; no entry where there are none.
        ephemerals: session id to the paths it owns.
        reapable: containers and TTL znodes, with their stored owners.
        overflowed_zxid: of the last txn by which one of their counters has passed an end, since the tree was loaded.
        overflowed: znodes whose counter of sequential names has passed 2147483647, and is below zero.
        quotas: paths with an active quota.
        sessions: session id to session.
        zxid: of the last txn applied.
        digest: of all znodes and sessions, 64 bits, as of the last `seal`.
        data_bytes: the lengths of all paths and data, ZooKeeper's approximate_data_size.
        touched: paths changed since the last `seal`, with the record before, None where there was none.
        late_counts: what long parents have to count by the next `seal`; `settle` brings their records up to date.
    """

    __slots__ = (
        "_capture",
        "_dirty",
        "children",
        "data_bytes",
        "digest",
        "ephemerals",
        "late_counts",
        "overflowed",
        "overflowed_zxid",
        "quotas",
        "reapable",
        "records",
        "sessions",
        "special",
        "touched",
        "zxid",
    )

    def __init__(self) -> None:
        self.records: dict[bytes, bytes] = {}
        self.special: dict[bytes, Extras] = {}
        self.children: dict[bytes, dict[bytes, None]] = {}
        self.ephemerals: dict[int, dict[bytes, None]] = {}
        self.reapable: dict[bytes, int] = {}
        self.overflowed: dict[bytes, None] = {}
        self.overflowed_zxid = 0
        self.quotas: dict[bytes, None] = {}
        self.sessions: dict[int, SessionRecord] = {}
        self.zxid = 0
        self.digest = 0
        self.data_bytes = 0
        self.touched: dict[bytes, bytes | None] = {}
        self.late_counts = LateCounts()
        self._dirty: dict[bytes, bytes | None] = {}  # what the next checkpoint has to write, with the records
        self._capture: Capture | None = None

    @classmethod
    def new(cls) -> Tree:
        """The tree of an empty server: ZooKeeper's four reserved znodes."""
        tree = cls()
        for path, cversion, aversion, num_children, acl in (
            (b"/", -1, 0, 1, OPEN_ACL),
            (b"/zookeeper", -2, 0, 2, OPEN_ACL),
            (b"/zookeeper/quota", 0, 0, 0, OPEN_ACL),
            (b"/zookeeper/config", 0, -1, 0, READ_ONLY_ACL),
        ):
            stat = Stat(0, 0, 0, 0, 0, cversion, aversion, 0, 0, num_children, 0)
            tree.put(path, records_.make(b"", stat, acl))
            tree._index(path, tree.records[path])
        tree.seal()
        return tree

    @classmethod
    def load(
        cls, items: Iterable[tuple[bytes, bytes]], sessions: dict[int, SessionRecord], zxid: int, digest: int
    ) -> Tree:
        """The tree with these znodes, given as (path, record) in any order, a later one in place of an earlier one.

        Raises DamageError where a record is none, or the digest differs from `digest`.
        """
        records = dict(items)
        paths, values = list(records), list(records.values())
        slices = ((paths[at : at + _SLICE], values[at : at + _SLICE]) for at in range(0, len(paths), _SLICE))
        return cls.load_slices(slices, sessions, zxid, digest)

    @classmethod
    def load_slices(
        cls,
        slices: Iterable[tuple[Sequence[bytes], Sequence[bytes]]],
        sessions: dict[int, SessionRecord],
        zxid: int,
        digest: int,
    ) -> Tree:
        """The tree that a checkpoint holds: its znodes, some at a time, as paths and their records, each path once.

        In any order, and quickest in that of the paths. Raises DamageError where a record is none, or the digest
        differs from `digest`. This is most of the start time of a server, and so written as passes that run in C over
        some hundred znodes, and not as a loop over each.
        """
        tree = cls()
        records = tree.records
        count = 0
        odd: list[bytes] = []
        families = slices_.Families()
        try:
            for paths, values in slices:
                count += len(paths)
                records.update(zip(paths, values, strict=True))
                odd += tree._take(paths, values)
                families.add(paths)
            families.finish()
            tree._complete(odd, families.children, sessions, zxid)
        except (StructError, ValueError, TypeError) as error:
            raise DamageError(f"a record is malformed ({error})") from error
        if count != len(records):
            raise DamageError(f"{count - len(records)} paths appear twice")
        if tree.digest != digest:
            raise DamageError(f"the znodes' digest is {tree.digest:016x}, but the file says {digest:016x}")
        return tree

    @classmethod
    def of(
        cls,
        records: dict[bytes, bytes],
        children: dict[bytes, dict[bytes, None]],
        sums: Sums,
        sessions: dict[int, SessionRecord],
        zxid: int,
    ) -> Tree:
        """The tree whose `records` and `children` these are; they belong to it from then on. The root is one of its own
        children here, as `slices.Families` has it."""
        tree = cls()
        tree.records = records
        tree.digest, tree.data_bytes = sums.digest, sums.data_bytes
        tree._complete(sums.odd, children, sessions, zxid)
        return tree

    def _take(self, paths: Sequence[bytes], values: Sequence[bytes]) -> list[bytes]:
        """Count some more records, `values`; the paths of those that are special."""
        self.digest += sum(map(crc32, values, map(crc32, paths)))
        lengths = list(map(len, values))
        self.data_bytes += sum(map(len, paths)) + sum(lengths) - IMAGE_OVERHEAD * len(paths)
        return slices_.odd(paths, values, lengths)

    def _complete(
        self,
        odd: Iterable[bytes],
        children: dict[bytes, dict[bytes, None]],
        sessions: dict[int, SessionRecord],
        zxid: int,
    ) -> None:
        """All records are there."""
        records = self.records
        for path in odd:
            self._index_owner(path, records[path])
        self.data_bytes -= sum(len(records[path]) - records_.image_end(records[path]) for path in self.special)
        if b"/" not in records:
            raise DamageError("there is no root znode")
        self.children = children
        del children[b"/"][b"/"]
        if not children[b"/"]:
            del children[b"/"]
        for session_id, session in sessions.items():
            self.sessions[session_id] = session
            self.digest += session_digest(session_id, session)
        self.quotas = quota_paths.find(self.children)
        self.digest &= DIGEST_MASK
        self.zxid = zxid

    # --- asking -----------------------------------------------------------------------------------

    def stat(self, path: bytes) -> Stat:
        """The Stat of a znode that exists."""
        return records_.stat_of(self.records[path])

    def acl(self, path: bytes) -> tuple[Acl, ...]:
        """The ACL of a znode that exists."""
        extras = self.special.get(path)
        return OPEN_ACL if extras is None else extras.acl

    def stored_owner(self, path: bytes) -> int:
        """Whose ephemeral a znode is, or the mark of a container or TTL znode, or 0."""
        extras = self.special.get(path)
        return self.stat(path).ephemeral_owner if extras is None else extras.owner

    # --- changing: for `model.apply` only ---------------------------------------------------------

    def put(self, path: bytes, record: bytes) -> None:
        """A znode's record is now `record`."""
        if path not in self.touched:
            self.touched[path] = self.records.get(path)
        self.records[path] = record

    def add(self, path: bytes, parent: bytes, record: bytes) -> None:
        """A znode that was not there."""
        self.add_plain(path, parent, record, len(path) + records_.image_end(record) - IMAGE_OVERHEAD)
        self._index_owner(path, record)

    def add_plain(self, path: bytes, parent: bytes, record: bytes, size_bytes: int) -> None:
        """A znode that was not there, without an owner and with the open ACL; its path and data have `size_bytes`."""
        if path not in self.touched:
            self.touched[path] = None
        self.records[path] = record
        siblings = self.children.get(parent)
        if siblings is None:
            self.children[parent] = {path: None}
        else:
            siblings[path] = None
        self.data_bytes += size_bytes

    def remove(self, path: bytes, parent: bytes) -> None:
        """A znode without children is gone."""
        record = self.records.pop(path)
        if self.late_counts.owed:
            self.late_counts.owed.pop(path, None)
        if path not in self.touched:
            self.touched[path] = record
        siblings = self.children[parent]
        del siblings[path]
        if not siblings:
            del self.children[parent]
        elif _is_mostly_gaps(siblings):
            self.children[parent] = dict.fromkeys(siblings)
        end = records_.image_end(record)
        self.data_bytes -= len(path) + end - IMAGE_OVERHEAD
        owner = _OWNER.unpack_from(record, end - OWNER_FROM_END)[0]
        if owner:
            owned = self.ephemerals.get(owner)
            if owned is not None:
                owned.pop(path, None)
                if not owned:
                    del self.ephemerals[owner]
                elif _is_mostly_gaps(owned):
                    self.ephemerals[owner] = dict.fromkeys(owned)
        if self.special.pop(path, None) is not None:
            self.reapable.pop(path, None)
            self.overflowed.pop(path, None)

    def open_session(self, session_id: int, session: SessionRecord) -> None:
        """A session exists from now on."""
        self.sessions[session_id] = session
        self.digest = self.digest + session_digest(session_id, session) & DIGEST_MASK

    def close_session(self, session_id: int) -> None:
        """A session is gone; closing one twice is harmless."""
        session = self.sessions.pop(session_id, None)
        if session is not None:
            self.digest = self.digest - session_digest(session_id, session) & DIGEST_MASK

    def settle(self) -> None:
        """In the middle of a segment: all records are to be up to date."""
        if self.late_counts.owed:
            self.late_counts.settle(self.records, self.touched)

    def seal(self, sum_up: SumUp = sum_up) -> None:
        """A segment has been applied: bring the digest up to date and note what a checkpoint has to write."""
        touched = self.touched
        counted, difference = self.late_counts.end(self.records, touched)
        if not touched and not counted:
            return
        self.digest = self.digest + difference + sum_up(touched, self.records, self._dirty) & DIGEST_MASK
        if counted:
            self._note_dirty(counted)
        self.touched = {}

    def _note_dirty(self, paths: Collection[bytes]) -> None:
        self._dirty.update(zip(paths, map(self.records.get, paths), strict=True))

    def discard_znodes(self) -> None:
        """Let go of the znodes of a tree that is about to be replaced. Its ACLs and members stay known."""
        records = self.records
        self.records = {path: records[path] for path in (ROOT, CONFIG) if path in records}
        records.clear()
        self.children.clear()
        self._dirty.clear()

    # --- capturing for a checkpoint ---------------------------------------------------------------

    @property
    def dirty_count(self) -> int:
        """Znodes changed since the last capture began."""
        return len(self._dirty)

    def begin_capture(self) -> Capture:
        """The exact content, as of now, of every znode changed since the last capture; one at a time."""
        assert self._capture is None, "a capture is under way already"
        assert not self.touched, "a capture begins between segments"
        self._capture = Capture(
            self._dirty,
            zxid=self.zxid,
            digest=self.digest,
            sessions=dict(self.sessions),
            znodes=len(self.records),
            data_bytes=self.data_bytes,
            ephemerals=sum(map(len, self.ephemerals.values())),
        )
        self._dirty = {}
        return self._capture

    def end_capture(self) -> None:
        """Stop the capture: what it held is on disk."""
        self._capture = None

    def abandon_capture(self) -> None:
        """What was captured did not reach the disk; the next capture has it too."""
        assert self._capture is not None, "there is no capture to abandon"
        self._note_dirty(self._capture.paths)
        self._capture = None

    # --- indexes ----------------------------------------------------------------------------------

    def _index(self, path: bytes, record: bytes) -> None:
        if path != b"/":
            self.children.setdefault(path[: path.rindex(b"/")] or b"/", {})[path] = None
        self.data_bytes += len(path) + records_.image_end(record) - IMAGE_OVERHEAD
        self._index_owner(path, record)

    def _index_owner(self, path: bytes, record: bytes) -> None:
        """Note what is special about a znode: its owner, its ACL, its being a container or TTL znode."""
        end = records_.image_end(record)
        owner = _OWNER.unpack_from(record, end - OWNER_FROM_END)[0]
        if owner:
            self.ephemerals.setdefault(owner, {})[path] = None
        if end != len(record):
            self.reindex_extras(path, record)

    def reindex_extras(self, path: bytes, record: bytes) -> None:
        """Note an existing znode's ACL anew."""
        extras = records_.extras_of(record)
        if extras is None:
            if self.special.pop(path, None) is not None:
                self.overflowed.pop(path, None)
            return
        self.special[path] = extras
        if extras.has_overflowed:
            self.overflowed[path] = None
        elif self.overflowed:
            self.overflowed.pop(path, None)
        if extras.owner == records_.CONTAINER_OWNER or records_.ttl_ms_of(extras.owner) is not None:
            self.reapable[path] = extras.owner


def _is_mostly_gaps(paths: dict[bytes, None]) -> bool:
    """Whether many more were there once: a dict keeps a gap for each until it has to grow, and iterating passes every
    gap, which takes milliseconds for the few that are left of a million. Looked at each time half are gone."""
    count = len(paths)
    return not count & (count - 1) and paths.__sizeof__() > _GAPPY_BYTES * (count + _FEW)
