"""The whole tree at one zxid: a tree image, plus an overlay with the log's changes since that image.

Znodes are yielded in slices, sorted by the bytes of their paths, and only the overlay is held in memory. If the image
turns out to be damaged, or a running server overwrites it, the view falls back to an older image with a larger overlay.
It resumes at the same path, so all results are still of the same zxid. Damage is skipped and reported only if there is
no older image.

Ranges of paths use two kinds of bound. A path plus a zero byte is the first key after that path. A path plus "0" is the
first key after its descendants, because "0" is the byte after "/".

`GUARD` holds a server's callback that raises if memory runs low.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextvars import copy_context
from itertools import chain
from typing import Final

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError, MovedOnError, StorageError
from zkstore.model.paths import ROOT, join
from zkstore.model.record import IMAGE_OVERHEAD, image_end
from zkstore.model.stat import OWNER_FROM_END
from zkstore.model.tree import DIGEST_MASK, session_digest
from zkstore.offline.inspection.overlay import GUARD, Overlay, guarded
from zkstore.offline.inspection.protocols import SegmentLog, TreeImage
from zkstore.offline.inspection.stored_image import StoredImage
from zkstore.storage.lmdb_file.page_file import Rows
from zkstore.storage.lmdb_file.tables import SLICE_LEAVES
from zkstore.storage.tree_image import TreeCounts

Opener = Callable[[], TreeImage]
"""Opens a tree image. Each call opens it again."""

_FEW_LEAVES: Final = 4  # LMDB pages per slice when listing children, where much of a large slice would be skipped
_ATTEMPTS: Final = 5
_NO_OWNER: Final = bytes(8)  # an ephemeral_owner of 0, which is compared without decoding the Stat


class View:
    """The tree at `zxid`, created by `Source.view`.

    Attributes:
        zxid: the view's zxid. It is lower than requested if the log is damaged before that point.
        digest: the tree's digest, updated incrementally from the image's digest.
        sessions: all sessions that are alive at that zxid.
        base: the underlying image, which is the newest usable one.
        overlay: the changes since `base`.
        damage: the errors found so far. The list grows while znodes are read.
        is_checked: whether all znodes have been read and compared with the digest.
        after_range: called after each range of znodes. It may raise to show that the range is incomplete.

    Raises StorageError if no image is usable.
    """

    def __init__(
        self, bases: Sequence[Opener], log: SegmentLog | None, zxid: int, damage: list[DamageError] | None = None
    ) -> None:
        self.damage: list[DamageError] = [] if damage is None else damage
        self.is_checked = False
        self.after_range: Callable[[], None] = lambda: None
        self._bases = list(bases)
        self._log = log
        self._context = copy_context()  # Later reads are under the same memory guard as the first.
        self.base, self.overlay = self._first_base(zxid)
        self.zxid = self.overlay.zxid
        self.digest = self.overlay.digest
        self.sessions = self.overlay.sessions
        if self.overlay.damage is not None:
            self.damage.append(self.overlay.damage)

    @property
    def counts(self) -> TreeCounts | None:
        """The size of the tree, or None if the image does not store it. Use `count` in that case."""
        return self.overlay.counts(self.base)

    @property
    def znodes_expected(self) -> int | None:
        """The expected number of znodes, for progress reports. A stored image knows it even without `counts`."""
        if isinstance(self.base, StoredImage):
            return self.base.znodes + self.overlay.change.znodes
        return None if self.counts is None else self.counts.znodes

    def count(self) -> TreeCounts:
        """Compute the size of the tree by reading all of it."""
        znodes = data_bytes = ephemerals = 0
        for rows in self.slices():
            znodes += len(rows)
            for path, record in rows:
                stat_end = image_end(record)
                data_bytes += len(path) + stat_end - IMAGE_OVERHEAD
                ephemerals += not record.startswith(_NO_OWNER, stat_end - OWNER_FROM_END)
        return TreeCounts(znodes, data_bytes, ephemerals)

    def check(self) -> None:
        """Compare the whole tree with its digest, once. In an LMDB file, nothing else detects a damaged value."""
        if not self.is_checked and isinstance(self.base, StoredImage):
            deque(self.slices(), maxlen=0)

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None if it does not exist. Raises DamageError if it cannot be read."""
        while True:
            if path in self.overlay.records:
                return self.overlay.records[path]
            try:
                return next(self.base.get_many((path,)))
            except MovedOnError as error:
                if not self._fall_back(error):
                    raise self._overwritten_error(error) from error
            except DamageError as error:
                if not self._fall_back(error):
                    raise

    def get_many(self, paths: Collection[bytes]) -> dict[bytes, bytes | None]:
        """Return the result of `get` for each path. Sorted paths are fastest."""
        changed = self.overlay.records
        try:
            same = [path for path in paths if path not in changed]
            guard = self._context.copy().run(GUARD.get)
            from_base = dict(zip(same, guarded(self.base.get_many(same), guard), strict=True))
        except MovedOnError, DamageError:
            return {path: self.get(path) for path in paths}
        return from_base | {path: changed[path] for path in paths if path in changed}

    def znodes(self, below: bytes = ROOT, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Like `slices`, but yield one znode at a time."""
        return chain.from_iterable(self.slices(below, after))

    def slices(self, below: bytes = ROOT, after: bytes | None = None) -> Iterator[Rows]:
        """Yield the subtree `below` as lists of (path, record), sorted by path, starting after the path `after`.

        The order is that of bytes, not depth-first: `/a-b` sorts between `/a` and `/a/b`.
        """
        if below == ROOT:
            yield from self._range(b"/" if after is None else after + b"\0", None)
            return
        if after is None or after < below:
            record = self.get(below)
            if record is not None:
                yield [(below, record)]
        start = below + b"/"
        yield from self._range(start if after is None or after < start else after + b"\0", below + b"0")

    def children(self, path: bytes, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield a znode's children as (name, record), sorted by name, starting after the name `after`."""
        prefix = join(path, b"")
        stop = prefix[:-1] + b"0" if path != ROOT else None
        start = prefix + (b"\0" if after is None else after + b"\0")
        while True:
            for rows in self._range(start, stop, leaves=_FEW_LEAVES):
                for path_below, record in rows:
                    if path_below < start:
                        continue
                    slash = path_below.find(b"/", len(prefix))
                    if slash < 0:
                        yield path_below[len(prefix) :], record
                        start = path_below + b"\0"
                    else:
                        start = path_below[:slash] + b"0"  # the first key after this child's subtree
                last_path, _ = rows[-1]
                if last_path.find(b"/", len(prefix)) >= 0:
                    break  # Seek past the subtree instead of scanning it.
            else:
                return

    def close(self) -> None:
        """Close the underlying image."""
        self.base.close()

    # --- internals --------------------------------------------------------------------------------

    def _range(self, start: bytes, stop: bytes | None, *, leaves: int = SLICE_LEAVES) -> Iterator[Rows]:
        """Yield the znodes with `start` <= path < `stop`. A scan of the whole tree also verifies the digest."""
        is_whole = start == ROOT and stop is None
        digest = 0
        damage_before = len(self.damage)
        damage: list[DamageError] | None = None
        is_done = False
        while not is_done:
            base = self.base
            try:
                for rows in self._merged(start, stop, leaves, damage):
                    if is_whole:
                        digest += sum(crc32(record, crc32(path)) for path, record in rows)
                    yield rows
                    last_path, _ = rows[-1]
                    start = last_path + b"\0"
                    if self.base is not base:
                        break  # Another reader of this view has fallen back to another image, and closed this one.
                else:
                    is_done = True
            except DamageError as error:
                if not self._fall_back(error):
                    damage = self.damage  # No other image is left, so go on, and skip what is damaged.
            except MovedOnError as error:
                if not self._fall_back(error):
                    raise self._overwritten_error(error) from error
        if is_whole and len(self.damage) == damage_before:
            digest += sum(session_digest(number, session) for number, session in self.sessions.items())
            if digest & DIGEST_MASK != self.digest:
                self.damage.append(_wrong_digest(digest & DIGEST_MASK, self))
        self.is_checked |= is_whole
        self.after_range()

    def _merged(
        self, start: bytes, stop: bytes | None, leaves: int, damage: list[DamageError] | None
    ) -> Iterator[Rows]:
        overlay = self.overlay
        paths = overlay.paths
        records = overlay.records
        at = bisect_left(paths, start)
        end = len(paths) if stop is None else bisect_left(paths, stop)
        for rows in self.base.slices(start, stop, leaves=leaves, damage=damage):
            last_path, _ = rows[-1]
            until = bisect_right(paths, last_path, at, end)
            if until > at:
                merged: dict[bytes, bytes | None] = dict(rows)
                merged.update((path, records[path]) for path in paths[at:until])
                rows = sorted((path, record) for path, record in merged.items() if record is not None)
                at = until
            if rows:
                yield rows
        rest = [(path, record) for path in paths[at:end] if (record := records[path]) is not None]
        if rest:
            yield rest

    def _overwritten_error(self, error: MovedOnError) -> MovedOnError:
        return MovedOnError(
            f"the running server has replaced this while it was read, and no snapshot is left that leads to"
            f" {self.zxid:#x}; the output so far is correct for that zxid",
            where=error.where,
            advice="Try again, or look at a snapshot",
        )

    def _fall_back(self, error: DamageError | MovedOnError) -> bool:
        """Switch to another image, or return False if none leads to the same zxid."""
        if isinstance(error, DamageError):
            self.damage.append(error)
            bases = self._bases[1:]
        else:
            bases = self._bases  # The checkpoint may be usable in its new state.
        while bases:
            self._bases = bases
            attempt = self._context.copy().run(self._try_base, bases[0], self.zxid)
            if attempt is not None:
                self.base.close()
                self.base, self.overlay = attempt
                return True
            bases = bases[1:]
        return False

    def _first_base(self, zxid: int) -> tuple[TreeImage, Overlay]:
        for number, opener in enumerate(self._bases):
            attempt = self._try_base(opener, zxid, is_short_allowed=True)
            if attempt is not None:
                self._bases = self._bases[number:]
                return attempt
        # No image could be combined with the log, so use one without an overlay.
        for number, opener in enumerate(self._bases):
            try:
                image = opener()
                if image.mark.zxid < zxid and not self.damage:  # No error would warn that this tree is too old.
                    image.close()
                    continue
                self._bases = self._bases[number:]
                return image, Overlay(image, None, image.mark.zxid)
            except DamageError, MovedOnError:
                continue
        if not self.damage:
            raise replaced_error(zxid)
        raise StorageError(
            f"no checkpoint or snapshot can be read that leads to {zxid:#x}"
            + "".join(f". {error}" for error in self.damage[:3])
        )

    def _try_base(
        self, opener: Opener, zxid: int, *, is_short_allowed: bool = False
    ) -> tuple[TreeImage, Overlay] | None:
        """Return an image and its overlay up to `zxid`, or None if that image does not lead there.

        With `is_short_allowed`, the overlay may end before `zxid`.
        """
        for _ in range(_ATTEMPTS):
            try:
                image = opener()
            except MovedOnError:
                return None
            except StorageError as error:
                self.damage.append(error if isinstance(error, DamageError) else DamageError(str(error)))
                return None
            try:
                overlay = Overlay(image, self._log, zxid) if image.mark.zxid <= zxid else None
            except MovedOnError:
                image.close()
                continue
            except DamageError as error:
                self.damage.append(error)
                overlay = None
            except StorageError:  # raised by `overlay.GUARD`
                image.close()
                raise
            if overlay is None or (overlay.zxid != zxid and not is_short_allowed):
                image.close()
                return None
            return image, overlay
        return None


def replaced_error(zxid: int) -> MovedOnError:
    """Return the error for a tree that went out of reach after its source was opened."""
    return MovedOnError(f"the running server has just purged what leads to {zxid:#x}", advice="Try again")


def _wrong_digest(digest: int, view: View) -> DamageError:
    error = DamageError(
        f"the znodes as of {view.zxid:#x} have the digest {digest:016x}, and {view.digest:016x} was written:"
        f" the {view.base.name} is damaged"
    )
    error.zxid = view.zxid
    return error
