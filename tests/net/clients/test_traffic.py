"""What the port sees of its traffic in the turns that it looks at."""

from __future__ import annotations

from tests.net.conftest import Caller, World
from tools.harness.raw_client import create, get_data, set_data
from zkstore.net.clients import traffic


def ask(world: World, caller: Caller, request: bytes) -> None:
    """A request in a turn that is looked at."""
    world.port._is_sampling = True
    caller.say(request)
    assert [reply.code for reply in caller.replies()] == [0]


def test_a_read_and_a_write_are_seen_by_the_first_part_of_their_path(world: World) -> None:
    world.make(b"/app")
    world.make(b"/app/state", b"x" * 10)
    caller = world.join()
    ask(world, caller, get_data(1, b"/app/state"))
    ask(world, caller, set_data(2, b"/app/state", b"y" * 20))
    seen = world.port.traffic
    assert seen.read_bytes["app"].count >= 1
    assert seen.read_bytes["app"].max == len(b"/app/state") + 4 + 10 + 68
    assert seen.written_bytes["app"].count == 1
    assert seen.reads_ms.count == world.replica.stats.reads == 1
    assert seen.received_bytes > 0
    assert seen.last_answer_bytes == 20 + 4 + 10 + 68


def test_what_monitoring_asks_by_four_letter_words_is_no_answer_to_a_client(world: World) -> None:
    world.replica.words[b"mntr"] = lambda *_: b"x" * 20_000
    world.port._is_sampling = True
    asking = world.call()
    asking.say(b"mntr")
    assert asking.read() == b"x" * 20_000
    assert (world.port.traffic.last_answer_bytes, world.port.traffic.answer_bytes.count) == (-1, 0)


def test_what_a_new_client_asks_first_is_seen_although_its_connection_came_just_before(world: World) -> None:
    world.make(b"/app")
    world.port._is_sampling = True
    caller = world.join()
    caller.say(get_data(1, b"/app"))
    caller.say(get_data(2, b"/app"))
    assert world.port.traffic.reads_ms.count == 1, "and the second one when the next look is due"


def test_what_is_seen_stands_for_all_since_the_look_before(world: World) -> None:
    world.make(b"/app")
    caller = world.join()
    for xid in range(1, 10):
        caller.say(get_data(xid, b"/app"))
    caller.replies()
    ask(world, caller, get_data(10, b"/app"))
    seen = world.port.traffic
    assert seen.reads_ms.count == 10
    assert seen.received_bytes == world.replica.stats.requests * len(get_data(1, b"/app"))
    assert world.replica.stats.operation_counts()[4] == 10


def test_requests_that_come_together_share_what_they_stand_for(world: World) -> None:
    world.make(b"/app")
    seen = world.port.traffic
    seen._note_paths(set_data(1, b"/app", b"") + get_data(2, b"/app") + get_data(3, b"/app"), 10)
    assert (seen.written_bytes["app"].count, seen.read_bytes["app"].count) == (3, 7)


def test_only_a_hundred_first_parts_are_told_apart(world: World) -> None:
    caller = world.join()
    for number in range(traffic._NAMESPACES_MAX + 5):
        ask(world, caller, create(number, b"/%d" % number, b""))
    written = world.port.traffic.written_bytes
    assert len(written) == traffic._NAMESPACES_MAX + 1
    assert written[traffic.OTHERS].count == 5
