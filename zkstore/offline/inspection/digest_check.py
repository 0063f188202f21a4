"""Checks the records from which a tracer has started against the digests in the log.

Nothing in a checkpoint or snapshot shows that one record is damaged. But each segment has the digest of the tree at a
slightly earlier zxid, so a replay notices the damage at the znode's first change: the digest then moves by the wrong
amount. This module replays only the few txns between the two digests around that change, a *stretch*. A second tracer
finds the other znodes that those txns touch.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final, NamedTuple

import msgpack

from zkstore.errors import MovedOnError
from zkstore.model.apply import apply_segment
from zkstore.model.tree import SessionRecord
from zkstore.model.txns import CloseSessionTxn, CreateSessionTxn, Txn
from zkstore.offline.inspection.overlay import Touched, partial_tree
from zkstore.offline.inspection.tracer import TRACE_ERRORS, Segments, TooLargeToTraceError, ZnodeTracer, can_trace
from zkstore.offline.inspection.view import View
from zkstore.protocol import segment as segments_
from zkstore.protocol.segment import Segment

_REPLAYED_BYTES_MAX: Final = 1 << 20
_TRACED_BYTES_MAX: Final = 8 << 20


class _Stretch(NamedTuple):
    """The digests at two zxids, and the txns between them by the first zxid of their segment."""

    begin_zxid: int
    begin_digest: int
    end_zxid: int
    end_digest: int
    txns: dict[int, list[Txn]]


def confirmed(base: View, segments: Segments, change_zxids: Iterable[int], up_to_zxid: int) -> set[int] | None:
    """Return those of the changes that a digest up to `up_to_zxid` confirms. The others are too new to have one.

    Return None if a digest differs, which a quota can cause too, or if that would take a long replay.
    Raises MovedOnError.
    """
    zxids = sorted(change_zxids)
    try:
        stretches = list(_stretches(base, segments, zxids, up_to_zxid))
        if not stretches:
            return set()
        is_right = _have_their_digests(base, segments, stretches)
    except MovedOnError:
        raise
    except TRACE_ERRORS:
        return None
    return {zxid for zxid in zxids if zxid <= stretches[-1].end_zxid} if is_right else None


def _stretches(base: View, segments: Segments, zxids: list[int], up_to_zxid: int) -> Iterator[_Stretch]:
    size_bytes = end_zxid = 0
    for zxid in zxids:
        if zxid <= end_zxid:
            continue
        (holder,) = segments(zxid - 1, zxid)
        begin_zxid = max(base.zxid, holder.digest_zxid)
        begin_digest = base.digest if begin_zxid == base.zxid else holder.digest
        read: list[Segment] = []
        for segment in segments(begin_zxid, up_to_zxid):
            if segment.digest_zxid >= zxid:
                end_zxid = segment.digest_zxid
                txns = {each.first_zxid: segments_.txns(each) for each in read if each.last_zxid <= end_zxid}
                yield _Stretch(begin_zxid, begin_digest, end_zxid, segment.digest, txns)
                break
            read.append(segment)
            size_bytes += len(segment.data)
            if size_bytes > _REPLAYED_BYTES_MAX:
                raise TooLargeToTraceError("too many txns lie between the digests")
        else:
            return


def _have_their_digests(base: View, segments: Segments, stretches: list[_Stretch]) -> bool:
    all_txns = [txn for stretch in stretches for txns in stretch.txns.values() for txn in txns]
    # The digest includes the sessions, so the records of those that end are needed too.
    ended = {txn.session_id for txn in all_txns if isinstance(txn, CloseSessionTxn)}
    opened = {session_id: base.sessions[session_id] for session_id in ended & base.sessions.keys()}

    def noting_sessions(after_zxid: int, up_to_zxid: int) -> Iterator[Segment]:
        for segment in segments(after_zxid, up_to_zxid):
            if any(msgpack.packb(session_id) in segment.data for session_id in ended - opened.keys()):
                for txn in segments_.txns(segment):
                    if isinstance(txn, CreateSessionTxn) and txn.session_id in ended:
                        opened[txn.session_id] = SessionRecord(txn.timeout_ms, txn.password)
            yield segment

    tracer = ZnodeTracer(lambda: base, noting_sessions, _TRACED_BYTES_MAX)
    all_paths = _touched_paths(all_txns)
    for stretch in stretches:
        zxid = stretch.begin_zxid
        tracer.trace(all_paths, zxid)
        paths = _touched_paths(chain.from_iterable(stretch.txns.values()))
        tree = partial_tree({path: record for path in paths if (record := tracer.record(path, zxid))}, dict(opened))
        tree.zxid, tree.digest = zxid, stretch.begin_digest
        for first_zxid, txns in stretch.txns.items():
            apply_segment(tree, first_zxid, txns)
        if tree.digest != stretch.end_digest:
            return False
    return True


def _touched_paths(txns: Iterable[Txn]) -> list[bytes]:
    touched = Touched()
    for txn in txns:
        touched.add(txn)
    return list(filter(can_trace, touched.paths))
