"""The first segment of an ensemble that replaces Apache's. From there on, all new servers have identical logs.

Until then, each server has split the old ensemble's txns into segments in its own way, so their CRCs differ. A server
that joined later also has less history. The first segment makes them converge: its CRC is derived from the tree's
digest, instead of from the segments before it. So no server has to sync when the new ensemble starts.

The content of /zookeeper/config differs between Apache's servers, so the segment empties it. The first leader then
writes the new members there.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.common.checksum import crc32
from zkstore.errors import DamageError, StorageError
from zkstore.model.apply import apply_segment
from zkstore.model.paths import CONFIG
from zkstore.model.tree import Tree
from zkstore.model.txns import ERROR, SET_DATA, ErrorTxn, SetDataTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.server.takeover.participant_state import Founding, TakeoverRequest
from zkstore.storage.rechaining import with_crc
from zkstore.storage.store import Store
lazy from zkstore.offline.inspection.stored_log import StoredLog

_DIGEST_BYTES: Final = 8


class TakeoverRecord(NamedTuple):
    """The record of a takeover in a server's log.

    The order of the fields, here and in the nested records, is part of the format on disk.

    Attributes:
        founding: where the old ensemble's history ends, and the new ensemble's id and first zxid.
        has_succeeded: the takeover is complete, and the server belongs to the ensemble that its own `server.N` lines
            describe.
    """

    founding: Founding
    has_succeeded: bool
    order: TakeoverRequest


def read_record(store: Store) -> TakeoverRecord | None:
    """Return the takeover record, or None if there was no takeover or it was aborted."""
    return _decode_record(store.log.takeover_state)


def read_former_record(former: Path) -> TakeoverRecord | None:
    """Return the takeover record in data that was set aside, or None if there is no readable record.

    Damage is not an error here, because it may be the reason why the data was set aside.
    """
    try:
        with closing(StoredLog(former / "log")) as log:  # LMDB itself may crash on a damaged file.
            return _decode_record(log.takeover_state)
    except StorageError, OSError, TypeError, ValueError:
        return None


def _decode_record(fields: Sequence[Any] | None) -> TakeoverRecord | None:
    if fields is None:
        return None
    founding, has_succeeded, order = fields
    return TakeoverRecord(Founding(*founding), has_succeeded, TakeoverRequest.of(order))


def begin(tree: Tree, prev_crc: int, founding: Founding) -> Segment:
    """Apply the first txn to the tree, and return its segment. `prev_crc` is the CRC of the preceding segment."""
    assert tree.zxid == founding.after_zxid, "an ensemble begins where the old one's history ends"
    # Without a /zookeeper/config to empty, the txn changes nothing. Either txn has 0 as its session and its cxid.
    txn: Txn = ErrorTxn(ERROR, session_id=0, cxid=0, time_ms=founding.time_ms, code=0)
    if CONFIG in tree.records:
        txn = SetDataTxn(SET_DATA, session_id=0, cxid=0, time_ms=founding.time_ms, path=CONFIG, data=b"", version=-1)
    segment = segments.encode(
        [txn],
        prev_zxid=tree.zxid,
        first_zxid=founding.zxid,
        digest_zxid=tree.zxid,
        digest=tree.digest,
        prev_crc=prev_crc,
    )
    apply_segment(tree, founding.zxid, [txn])
    return with_crc(segment, crc32(tree.digest.to_bytes(_DIGEST_BYTES, "big")))


def write(store: Store, segment: Segment, founding: Founding) -> None:
    """Append the first segment, and record the new ensemble's id in the log.

    Raises StorageError. After a failure at any point, the next start can repeat this.
    """
    log = store.log
    log.begin_ensemble(bytes.fromhex(founding.name), founding.zxid)
    if log.end.zxid > founding.after_zxid:
        log.truncate_after(founding.after_zxid)
    store.append([segment])


def finish(store: Store, tree: Tree, founding: Founding) -> None:
    """At startup, complete an interrupted takeover. `tree` may be behind the log. Raises StorageError."""
    if store.log.end.zxid >= founding.zxid:
        return
    for segment in store.log.read(tree.zxid):
        if segment.last_zxid > founding.after_zxid:
            break
        apply_segment(tree, segment.first_zxid, segments.txns(segment))
    crc = store.log.crc_at(founding.after_zxid)
    if crc is None or tree.zxid != founding.after_zxid:
        raise DamageError(f"the log has no end at {founding.after_zxid:#x}, where the old ensemble's history ends")
    write(store, begin(tree, crc, founding), founding)
