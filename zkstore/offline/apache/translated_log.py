"""Presents Apache's logs as zkstore's txns and segments, which are made when they are read."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from struct import Struct
from struct import error as StructError
from typing import Final

from zkstore.apache import txns as apache_txns
from zkstore.apache.translation import translate
from zkstore.errors import DamageError, ProtocolError
from zkstore.model.integers import unpack_int32
from zkstore.model.txns import (
    CREATE,
    DELETE,
    SET_DATA,
    CloseSessionTxn,
    CreateTxn,
    DeleteTxn,
    SetDataTxn,
    Txn,
    parts_of,
)
from zkstore.offline.apache.log_index import LogIndex
from zkstore.protocol import segment
from zkstore.protocol.segment import Segment
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.segment_chain import SegmentEnd

_BEGIN: Final = Struct(">qi8xqiI")  # a header without its zxid, and the length of a path
_PATH_AT: Final = _BEGIN.size
_CREATE_END: Final = Struct(">27s?i")  # the ACL, whether it is ephemeral, and the parent's cversion
_CREATES: Final = (apache_txns.CREATE, apache_txns.CREATE2)
_new: Final = tuple.__new__  # builds a NamedTuple faster than its constructor does


class TranslatedLog:
    """A `SegmentLog` with one segment for each `log_index.Block`. The segments have no digests, and no CRC chain."""

    ensemble_id = None
    epochs = Epochs(accepted=0, current=0)

    def __init__(self, index: LogIndex, start_zxid: int, first_owners: Callable[[], dict[bytes, int]]) -> None:
        """`first_owners` returns the sessions of the ephemeral znodes in the oldest tree."""
        self.start = SegmentEnd(start_zxid, 0)
        self.end = SegmentEnd(index.blocks[-1].last_zxid, 0)
        self._index = index
        self._first_owners = first_owners
        self._segment = lru_cache(4)(self._encode)

    def txns(
        self, after_zxid: int, up_to_zxid: int, damage: list[DamageError] | None = None
    ) -> Iterator[tuple[int, Txn]]:
        """Yield (zxid, txn) for a range. A txn that cannot be decoded goes to `damage`, or raises DamageError."""
        for zxid, body in self._index.bodies(after_zxid, up_to_zxid):
            if (txn := _translate_fast(body)) is not None:
                yield zxid, txn
                continue
            try:
                _, _, _, txn, _, lists_paths = translate(body)
            except ProtocolError as cause:
                error = DamageError(f"a txn cannot be read ({cause.__cause__ or cause})", zxid=zxid)
                if damage is None:
                    raise error from cause
                damage.append(error)
                continue
            if not lists_paths and isinstance(txn, CloseSessionTxn):
                txn = txn._replace(paths=self._unlisted.get(zxid, ()))
            yield zxid, txn

    def segments(
        self, after_zxid: int, up_to_zxid: int, *, damage: list[DamageError] | None = None
    ) -> Iterator[Segment]:
        for number in self._index.between(after_zxid, up_to_zxid):
            try:
                yield self._segment(number)
            except DamageError as error:
                if damage is None:
                    raise
                damage.append(error)

    def segment_at(self, zxid: int) -> Segment | None:
        numbers = self._index.between(0, zxid)
        return self._segment(numbers[-1]) if numbers else None

    def close(self) -> None:
        """Do nothing, because no file stays open."""

    def _encode(self, number: int) -> Segment:
        blocks = self._index.blocks
        first_zxid = blocks[number].first_zxid
        last_zxid = blocks[number].last_zxid
        txns = [txn for _, txn in self.txns(first_zxid - 1, last_zxid)]
        prev_zxid = blocks[number - 1].last_zxid if number else self.start.zxid
        return segment.encode(txns, prev_zxid=prev_zxid, first_zxid=first_zxid, digest_zxid=0, digest=0, prev_crc=0)

    @cached_property
    def _unlisted(self) -> dict[int, tuple[bytes, ...]]:
        """The ephemerals that each closeSession deletes, by zxid. Before 3.6, the txn does not list them."""
        owners = self._first_owners()
        deleted = {}
        owned: dict[int, set[bytes]] = defaultdict(set)
        for path, owner in owners.items():
            owned[owner].add(path)
        for zxid, part in readable_parts(self._index):
            if isinstance(part, CreateTxn | DeleteTxn) and part.path in owners:
                owned[owners.pop(part.path)].discard(part.path)
            if isinstance(part, CreateTxn) and part.owner:
                owners[part.path] = part.owner
                owned[part.owner].add(part.path)
            elif isinstance(part, CloseSessionTxn) and (paths := owned.pop(part.session_id, None)):
                deleted[zxid] = tuple(sorted(paths))
                for path in paths:
                    del owners[path]
        return deleted


def _translate_fast(body: bytes) -> Txn | None:
    """Translate a delete, a setData or a create with the open ACL, and return None for any other txn.

    This is several times as fast as `translate`.
    """
    try:
        session_id, cxid, time_ms, kind, length = _BEGIN.unpack_from(body)
        at = _PATH_AT + length
        # Let `translate` handle a truncated path, and the root, whose path is "" or "/".
        if length < 2 or at > len(body):
            return None
        path = body[_PATH_AT:at]
        if kind == apache_txns.DELETE:
            return _new(DeleteTxn, (DELETE, session_id, cxid, time_ms, path))
        (length,) = unpack_int32(body, at)
        at += 4
        data = None
        if length >= 0:
            data = body[at : at + length]
            at += length
        if kind == apache_txns.SET_DATA:
            return _new(SetDataTxn, (SET_DATA, session_id, cxid, time_ms, path, data, unpack_int32(body, at)[0]))
        acl, is_ephemeral, cversion = _CREATE_END.unpack_from(body, at)
    except StructError:
        return None
    # The parent's cversion counts this create, so any value below 1 is a special case for `translate`.
    if kind not in _CREATES or acl != apache_txns.OPEN_ACL_BYTES or cversion <= 0:
        return None
    return _new(CreateTxn, (CREATE, session_id, cxid, time_ms, path, data, None, session_id if is_ephemeral else 0))


def readable_parts(index: LogIndex) -> Iterator[tuple[int, Txn]]:
    """Yield (zxid, txn) for all txns that can be decoded, with each multi taken apart."""
    for zxid, body in index.bodies(after_zxid=0, up_to_zxid=index.blocks[-1].last_zxid):
        with suppress(ProtocolError):
            for part in parts_of(_translate_fast(body) or translate(body).txn):
                yield zxid, part
