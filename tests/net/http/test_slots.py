"""Which HTTP connection is evicted to admit a new one."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from zkstore.net.http.messages import HttpError
from zkstore.net.http.slots import Slot, Slots

pytestmark = [pytest.mark.trio, pytest.mark.usefixtures("autojump_clock")]


async def filled(*addresses: str) -> tuple[Slots, list[Slot]]:
    slots = Slots(len(addresses))
    return slots, [await slots.take(address) for address in addresses]


def closed(taken: list[Slot]) -> list[int]:
    return [number for number, slot in enumerate(taken) if slot.scope.cancel_called]


async def test_the_address_with_most_waiting_connections_loses_its_oldest() -> None:
    slots, taken = await filled("kubelet", "crowd", "crowd", "crowd")
    await slots.take("crowd")
    assert closed(taken) == [1]


async def test_a_connection_that_is_being_served_or_reads_its_response_stays() -> None:
    slots, taken = await filled(*"aaaa")
    await taken[0].take_turn()
    taken[1].mark_busy()
    taken[2].note_progress()
    await slots.take("a")
    assert closed(taken) == [3]


async def test_a_queued_request_can_be_evicted(nursery: trio.Nursery) -> None:
    slots, taken = await filled(*"aaaa")
    await taken[0].take_turn()
    nursery.start_soon(taken[1].take_turn)
    await wait_all_tasks_blocked()
    await slots.take("a")
    assert closed(taken) == [1]


async def test_remote_streams_leave_slots_for_local_ones_and_both_for_probes() -> None:
    _, taken = await filled(*"aaaa")
    for slot, is_local in zip(taken, (False, True), strict=False):
        slot.begin_stream(is_local=is_local)
        with pytest.raises(HttpError, match=r"503.*too many open streams"):
            taken[2].begin_stream(is_local=is_local)
    taken[0].close()
    taken[2].begin_stream(is_local=True)
