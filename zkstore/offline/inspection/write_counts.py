"""Counts the writes in a range of the log: by client, session, path, kind or time.

A write is a txn, or one operation of a multi. Opening or closing a session counts too, as does a failed request.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from zkstore.model.paths import ROOT, text_of
from zkstore.model.txns import MultiTxn, Txn, paths_of
from zkstore.offline.inspection.folding import FoldedTotals
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.txn_listing import TXN_TYPE_NAMES

PERIODS_MS: Final = {"second": 1_000, "minute": 60_000, "hour": 3_600_000}
# "znode" counts each path separately, while "path" adds up look-alike paths (see `folding`).
GROUPS: Final = ("client", "session", "path", "znode", "kind", *PERIODS_MS)

Key = int | str
"""A session's id, the start of a period in milliseconds, or text."""


def count_writes(
    txns: Iterable[tuple[int, Txn]], by: str, origins: OriginNotes, below: bytes | None = None
) -> dict[Key, list[int]]:
    """Return [writes, bytes of data] for each key of one of the `GROUPS`, in the subtree `below` or anywhere."""
    counts: dict[Key, int] = defaultdict(int)
    sizes: dict[Key, int] = defaultdict(int)
    folded = FoldedTotals(below or ROOT)
    key_of = _key_function(by, origins)
    for zxid, txn in txns:
        parts = txn.changes if type(txn) is MultiTxn else (txn,)
        for part in parts:
            size_bytes = len(getattr(part, "data", None) or b"")
            if key_of is None:
                for path in _paths_below(part, below):
                    if by == "path":
                        folded.add(path, 1, size_bytes)
                    else:
                        key: Key = text_of(path)
                        counts[key] += 1
                        sizes[key] += size_bytes
            elif below is None or any(_paths_below(part, below)):
                key = key_of(zxid, part)
                counts[key] += 1
                sizes[key] += size_bytes

    totals = {key: [count, sizes[key]] for key, count in counts.items()}
    totals.update((text_of(pattern), [count, size_bytes]) for pattern, count, size_bytes in folded.totals())
    return totals


def _paths_below(txn: Txn, below: bytes | None) -> Iterable[bytes]:
    own: bytes | None = getattr(txn, "path", None)
    paths = paths_of(txn) if own is None else (own,)
    if below is None or below == ROOT:
        return paths
    return [path for path in paths if path == below or path.startswith(below + b"/")]


def _key_function(by: str, origins: OriginNotes) -> Callable[[int, Txn], Key] | None:
    """Return a function from (zxid, txn) to the txn's key.

    Return None for "path" and "znode", because there one txn may have several keys.
    """

    def client(zxid: int, txn: Txn) -> Key:
        """Return the client's address without the port, or its session id if the log has no address."""
        origin = origins.at(txn.session_id, zxid) if origins.count else None
        return origin.address.rpartition(":")[0] if origin and origin.address else txn.session_id

    if period_ms := PERIODS_MS.get(by):
        return lambda _, txn: txn.time_ms // period_ms * period_ms
    functions: dict[str, Callable[[int, Txn], Key]] = {
        "client": client,
        "session": lambda _, txn: txn.session_id,
        "kind": lambda _, txn: TXN_TYPE_NAMES[txn.kind],
    }
    return functions.get(by)
