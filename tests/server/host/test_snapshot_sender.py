"""Sending a snapshot to a learner."""

from collections.abc import AsyncIterator, Iterator
from unittest.mock import Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.net.peers.ensemble import Ensemble, Server, ensemble_of
from zkstore.errors import DamageError
from zkstore.model.tree import SessionRecord
from zkstore.protocol.messages import PING, SNAPSHOT_BEGIN, SNAPSHOT_END, Ping, SnapshotBegin, SnapshotEnd, SnapshotRows
from zkstore.server.host.interfaces import Row
from zkstore.server.host.snapshot_sender import SnapshotSender
from zkstore.storage.tree_image import ImageMark

pytestmark = pytest.mark.trio

BEGIN = SnapshotBegin(SNAPSHOT_BEGIN, 7, 8, 9, size_bytes=10)
SESSIONS = [(1, 4_000, b"p" * 16), (2, 8_000, b"q" * 16)]


@pytest.fixture
async def three() -> AsyncIterator[Ensemble]:
    async with ensemble_of(Server(1), Server(2), Server(3)) as ensemble:
        yield ensemble


async def send_snapshot(ensemble: Ensemble, link: int, rows: Iterator[Row]) -> bool:
    sessions = {number: SessionRecord(timeout_ms, password) for number, timeout_ms, password in SESSIONS}
    outgoing = Mock(mark=ImageMark(BEGIN.zxid, BEGIN.digest, BEGIN.crc), sessions=sessions, rows=lambda: rows)
    outgoing.size_bytes = BEGIN.size_bytes
    sender = SnapshotSender(Mock(in_thread=trio.to_thread.run_sync), Mock(), ensemble[1].port)
    return await sender.stream(link, outgoing)


def rows_of(count: int, value: bytes = b"v" * 100) -> list[Row]:
    return [(b"%08d" % number, value) for number in range(count)]


class Transfer:
    """One snapshot transfer, driven by the test."""

    def __init__(self, ensemble: Ensemble, link: int, rows: Iterator[Row]) -> None:
        self._ensemble = ensemble
        self._link = link
        self._rows = rows
        self.results: list[bool] = []

    async def run(self) -> None:
        self.results.append(await send_snapshot(self._ensemble, self._link, self._rows))

    async def settle(self) -> None:
        """Run until the transfer ends or waits for queue space. It reads in a thread, which the test cannot join."""
        for _ in range(20):
            await self._ensemble.settle()
            await wait_all_tasks_blocked(0.002)


@pytest.mark.parametrize("rows", [[], rows_of(1), rows_of(5_000), rows_of(3, bytes(700_000))])
async def test_the_learner_gets_every_row_in_order(three: Ensemble, rows: list[Row]) -> None:
    accepted = await three.link(2, 1)
    transfer = Transfer(three, accepted, iter(rows))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(transfer.run)
        while not transfer.results:
            await three.settle()
    await three.settle()
    first, *batches, last = three[2].messages
    assert (first, last) == (BEGIN, SnapshotEnd(SNAPSHOT_END, tuple(SESSIONS)))
    assert [row for batch in batches if isinstance(batch, SnapshotRows) for row in batch.rows] == rows
    assert len(batches) >= len(rows) * 124 // 200_000, "in batches, not as one message"
    assert transfer.results == [True]


@pytest.mark.thorough
async def test_no_more_is_read_than_the_link_takes_and_heartbeats_go_through(three: Ensemble) -> None:
    accepted = await three.link(2, 1)
    taken = 0

    def rows() -> Iterator[Row]:
        nonlocal taken
        for number in range(1_000):
            taken += 1
            yield b"%d" % number, bytes(100_000)

    three[2].port.pause(-1, True)
    transfer = Transfer(three, accepted, rows())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(transfer.run)
        await transfer.settle()
        assert 0 < taken < 200, "the learner does not read: what the system buffers, and a little more"
        assert three[1].port.queue_space(accepted) == 0
        three.say(1, accepted, Ping(PING, 1, 7))
        three[2].port.pause(-1, False)
        while not transfer.results:
            await three.settle()
    await three.settle()
    assert taken == 1_000
    kinds = [type(message) for message in three[2].messages]
    assert kinds.index(Ping) < 100 < kinds.index(SnapshotEnd)


async def test_a_link_that_breaks_ends_it(three: Ensemble) -> None:
    accepted = await three.link(2, 1)
    three[2].port.pause(-1, True)
    transfer = Transfer(three, accepted, iter(rows_of(1_000, bytes(100_000))))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(transfer.run)
        await transfer.settle()
        await three.kill(2)
        await transfer.settle()
        assert transfer.results == [False]
    assert three[1].links[-1] == ("broke", accepted, 2)


async def test_damage_found_while_reading_is_raised(three: Ensemble) -> None:
    def rows() -> Iterator[Row]:
        yield b"key", b"value"
        raise DamageError("a page is not what was written")

    accepted = await three.link(2, 1)
    with pytest.raises(DamageError):
        await send_snapshot(three, accepted, rows())
    await three.settle()
    assert not any(isinstance(message, SnapshotEnd) for message in three[2].messages)
