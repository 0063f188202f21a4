"""Finds the newest verifiable tree in a damaged source: an intact tree image, plus the intact log after it.

An image is intact if its znodes match its digest. The log is intact while each segment has a valid CRC, continues the
chain, and carries a digest that matches the tree. The source is never modified.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

from zkstore.errors import DamageError, StorageError
from zkstore.model.txns import paths_of
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.view import View
from zkstore.protocol import segment as segments_

PATHS_MAX: Final = 1000
_ZXID_MAX: Final = (1 << 63) - 1


class LostTxns(NamedTuple):
    """The txns after the salvaged tree, which are lost.

    Attributes:
        first_zxid, last_zxid: the lost range, or both 0 if nothing is lost.
        segments, txns: how many of the lost ones are still readable, although they cannot be applied.
        paths: the znodes that those txns would have changed, sorted, and at most `PATHS_MAX`.
        paths_more: the number of further paths.
        damage: messages about the damage.
        is_all: False if the end of the log is not proved, so that more may be lost.
    """

    first_zxid: int
    last_zxid: int
    segments: int
    txns: int
    paths: list[bytes]
    paths_more: int
    damage: list[str]
    is_all: bool = True


def candidates(source: Source) -> list[int]:
    """Return the zxids at which the tree may be intact, newest first."""
    # Begin with the first and the last zxid of each range in which the history has no gap.
    zxids_reached = {zxid for reach in source.info.reach for zxid in reach}
    begins = {image.zxid for image in source.info.images}
    if source.info.start.zxid == 0 and source.info.has_segments:
        begins.add(0)  # The log can be replayed from the empty tree.
    for begin in begins:
        zxids_reached.add(begin)
        if begin < source.info.start.zxid:
            continue
        try:
            zxids_reached.add(source.replay(begin, source.info.end.zxid).zxid)
        except StorageError:
            continue  # The image is unreadable, which `views` reports.
    return sorted(zxids_reached, reverse=True)


def views(source: Source) -> Iterator[View]:
    """Yield the candidate views, newest first. Only reading a view completely shows whether its image is intact."""
    for zxid in candidates(source):
        for view in source.views(zxid):
            if view.zxid == zxid:
                yield view


def left_out(source: Source, saved_zxid: int) -> LostTxns:
    """Summarise what the source holds after `saved_zxid`."""
    paths: set[bytes] = set()
    segments = txns = last_zxid = 0
    # Read past the known end of the log, and also the journal's segments after a gap, which are called stranded.
    for segment in chain(source.segments(saved_zxid, _ZXID_MAX), source.info.stranded):
        if segment.last_zxid <= max(last_zxid, saved_zxid):  # The journal repeats the log's newest segments.
            continue
        try:
            segment_txns = segments_.txns(segment)
        except DamageError as error:
            source.damage.append(error)
            continue
        segments += 1
        last_zxid = segment.last_zxid
        for zxid, txn in enumerate(segment_txns, segment.first_zxid):
            if zxid > saved_zxid:
                txns += 1
                paths.update(paths_of(txn))

    images = [image.zxid for image in source.info.images]
    clean_zxid = 0 if source.info.clean is None else source.info.clean.zxid
    last_zxid = max([last_zxid, source.info.end.zxid, clean_zxid, *images])
    shown = sorted(paths)
    damage = [finding.message for finding in source.report.findings]
    first_zxid = saved_zxid + 1 if last_zxid > saved_zxid else 0
    return LostTxns(
        first_zxid,
        last_zxid if first_zxid else 0,
        segments,
        txns,
        shown[:PATHS_MAX],
        max(len(shown) - PATHS_MAX, 0),
        damage,
        is_all=not source.report.has(Kind.MISSING),
    )
