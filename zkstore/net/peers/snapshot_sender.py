"""Streams a snapshot of the tree to a learner, with flow control and without blocking the server."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import trio

from zkstore.common import failpoints
from zkstore.net.peers.links import PeerLinks
from zkstore.protocol.messages import SNAPSHOT_END, SNAPSHOT_ROWS, SnapshotBegin, SnapshotEnd, SnapshotRows

_BATCH_BYTES: Final = 1 << 17  # small enough to encode in under a millisecond, so the event loop is not held up
_ROW_BYTES: Final = 16  # overhead per row, so that tiny rows do not make a huge batch

Row = tuple[bytes, bytes]


async def send_snapshot(
    links: PeerLinks,
    link: int,
    begin: SnapshotBegin,
    rows: Iterator[Row],
    sessions: Sequence[tuple[int, int, bytes]],
) -> bool:
    """Send `begin`, then `rows` in the store's order, then the sessions.

    `rows` reads from disk, so it is iterated in worker threads, one at a time. Its exceptions propagate, and the caller
    must then close the link. Return True if everything was queued, or False if the link broke.
    """
    links.send(link, begin)
    while await links.wait_for_queue_space(link):
        batch = await trio.to_thread.run_sync(_next_batch, rows)
        if not batch:
            failpoints.hit("sync.tree.end")
            links.send(link, SnapshotEnd(SNAPSHOT_END, tuple(sessions)))
            links.flush()
            return links.is_open(link)
        failpoints.hit("sync.tree.rows")
        links.send(link, SnapshotRows(SNAPSHOT_ROWS, batch))
        links.flush()
    return False


def _next_batch(rows: Iterator[Row]) -> tuple[Row, ...]:
    """Return the next batch of about 128 KiB (more if a row is larger), or no rows at the end."""
    batch: list[Row] = []
    size = 0
    for row in rows:
        batch.append(row)
        size += len(row[0]) + len(row[1]) + _ROW_BYTES
        if size >= _BATCH_BYTES:
            break
    return tuple(batch)
