"""How a crowded HTTP port makes room for a new connection."""

import math
from dataclasses import dataclass

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from zkstore.net.http.messages import HttpError
from zkstore.net.http.slots import GRACE_S, LONG_GRACE_S, SHORT_GRACE_S, Slot, Slots

pytestmark = pytest.mark.trio


@dataclass
class Client:
    since_s: float = math.inf
    has_input: bool = False
    is_sending: bool = False


async def filled(*addresses: str) -> tuple[Slots, list[Slot]]:
    """Return a full port, whose clients have all fallen silent."""
    slots = Slots(len(addresses))
    taken = [await slots.take(address, Client(number / 1000)) for number, address in enumerate(addresses)]
    for slot in taken:
        slot.has_spoken = True
    return slots, taken


def closed(taken: list[Slot]) -> list[int]:
    return [number for number, slot in enumerate(taken) if slot not in slot._slots.taken]


async def test_the_address_with_most_silent_connections_loses_its_oldest(autojump_clock: MockClock) -> None:
    slots, taken = await filled("kubelet", "crowd", "crowd", "crowd")
    await trio.sleep(2 * GRACE_S)
    await slots.take("crowd", Client())
    assert closed(taken) == [1]


async def test_a_client_has_some_seconds_before_it_is_evicted(autojump_clock: MockClock) -> None:
    slots, taken = await filled(*"aaaa")
    await slots.take("a", Client())
    assert closed(taken) == [0]
    assert trio.current_time() == pytest.approx(GRACE_S, abs=0.05)


async def test_a_client_that_has_never_sent_a_byte_makes_room_sooner(autojump_clock: MockClock) -> None:
    slots, taken = await filled(*"aaaa")
    taken[2].has_spoken = False
    await slots.take("a", Client())
    assert closed(taken) == [2]
    assert trio.current_time() == pytest.approx(SHORT_GRACE_S, abs=0.05)


async def test_a_client_that_reads_a_response_has_longer(autojump_clock: MockClock) -> None:
    slots, taken = await filled(*"aaaa")
    for slot in taken:
        slot.client.is_sending = True
    await slots.take("a", Client())
    assert trio.current_time() == pytest.approx(LONG_GRACE_S, abs=0.05)


async def test_while_slots_are_free_only_a_long_silence_makes_room(autojump_clock: MockClock) -> None:
    slots = Slots(16)
    taken = [await slots.take("a", Client(number / 1000)) for number in range(14)]
    await trio.sleep(LONG_GRACE_S - 1)
    await slots.take("a", Client())
    assert closed(taken) == []
    await trio.sleep(2)
    await slots.take("a", Client())
    assert closed(taken) == [0]


async def test_a_connection_that_waits_for_the_server_or_is_protected_stays(autojump_clock: MockClock) -> None:
    slots, taken = await filled(*"aaaa")
    taken[0].client.since_s = math.inf
    taken[1].client.has_input = True
    taken[2].is_protected = True
    await slots.take("a", Client())
    assert closed(taken) == [3]


async def test_a_crowded_port_ends_each_connection_with_its_response_except_those_of_waiters(
    autojump_clock: MockClock,
) -> None:
    slots = Slots(16, waiters_max=4)
    taken = [await slots.take("a", Client()) for _ in range(14)]
    assert all(slot.must_make_room for slot in taken)
    taken[0].begin_wait(["alice"])
    taken[0].end_handling()
    assert not any(slot.must_make_room for slot in taken)
    await slots.take("a", Client())
    assert [slot.must_make_room for slot in taken] == [False] + [True] * 13


async def test_at_a_crowded_port_programs_keep_their_connections_while_the_waiters_pool_has_places() -> None:
    slots = Slots(8, waiters_max=2)
    kept = []
    for _ in range(10):
        slot = await slots.take("a", Client())
        slot.ask_for_place()
        kept.append(not slot.must_make_room)
    assert (kept, len(slots.waiters)) == ([True] * 8 + [False] * 2, 2)
    slot.begin_wait(["ann"])  # A request that waits has the better claim.


async def test_turns_are_passed_on_in_order_also_by_a_closed_connection(
    autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    slots, taken = await filled(*"aaaa")
    for slot in taken:
        nursery.start_soon(slot.take_turn)
        await wait_all_tasks_blocked()
    for number, slot in enumerate(taken):
        assert [each.has_turn for each in taken] == [each == number for each in range(4)]
        slot.close() if number % 2 else slot.end_handling()
        await wait_all_tasks_blocked()
    assert slots.free_turns == 1


async def test_requests_that_queue_for_seconds_at_a_full_port_are_refused(
    autojump_clock: MockClock, nursery: trio.Nursery
) -> None:
    slots = Slots(4)
    taken = [await slots.take("a", Client()) for _ in range(4)]
    await taken[0].take_turn()

    async def queue(slot: Slot) -> None:
        with pytest.raises(HttpError, match=r"503.*too many slow requests"):
            await slot.take_turn()
        slot.free()

    for slot in taken[1:]:
        nursery.start_soon(queue, slot)
    for _ in range(100):  # the kernel's backlog
        await queue(await slots.take("a", Client()))
    assert trio.current_time() == pytest.approx(GRACE_S, abs=0.05)
    assert taken[0].has_turn


async def test_remote_streams_leave_slots_for_local_ones_and_both_for_probes(autojump_clock: MockClock) -> None:
    _, taken = await filled(*"aaaa")
    for slot, is_local in zip(taken, (False, True), strict=False):
        slot.begin_stream(is_local=is_local)
        with pytest.raises(HttpError, match=r"503.*too many open streams"):
            taken[2].begin_stream(is_local=is_local)
    taken[0].close()
    taken[2].begin_stream(is_local=True)


async def test_a_waiter_leaves_its_slot_and_its_turn_to_others_and_is_not_evicted_between_waits(
    autojump_clock: MockClock,
) -> None:
    slots = Slots(1, waiters_max=1)
    waiter = await slots.take("a", Client())
    await waiter.take_turn()
    waiter.begin_wait(["ann"])
    other = await slots.take("a", Client())
    await other.take_turn()

    waiter.end_handling()
    waiter.client.since_s, other.client.since_s = 0, 1
    await slots.take("a", Client())
    assert closed([waiter, other]) == [1]
