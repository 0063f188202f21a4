"""The sampling of client traffic for metrics."""

import pytest

from tests.net.conftest import Caller, World
from tests.replica.client import Ops
from tools.harness.raw_client import create, get_data, request, set_data
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.load import accounting


def ask(world: World, caller: Caller, request: bytes) -> None:
    """Send a request in a turn that is sampled."""
    world.port._is_sampling = True
    caller.say(request)
    assert [reply.code for reply in caller.replies()] == [0]


def test_reads_and_writes_are_counted_by_the_first_part_of_their_path(world: World) -> None:
    world.make(b"/app")
    world.make(b"/app/state", b"x" * 10)
    caller = world.join()
    world.replica.load.namespaces.reset()
    ask(world, caller, get_data(1, b"/app/state"))
    ask(world, caller, set_data(2, b"/app/state", b"y" * 20))
    seen, by_name = world.port.traffic, world.replica.load.namespaces
    assert by_name.read_bytes["app"].count == 1
    assert by_name.read_bytes["app"].max == len(b"/app/state") + 4 + 10 + 68
    assert by_name.written_bytes["app"].count == 1
    assert by_name.written_bytes["app"].max == len(set_data(2, b"/app/state", b"y" * 20)) - 4
    assert seen.reads_ms.count == world.replica.stats.reads == 1
    assert seen.received_bytes > 0
    assert seen.last_reply_bytes == 20 + 4 + 10 + 68


def test_the_operations_of_a_multi_are_counted_by_their_own_paths(world: World) -> None:
    body = MultiRequest((Ops.create(b"/a"), Ops.create(b"/a/1"), Ops.create(b"/b"))).encode()
    ask(world, world.join(), request(1, Opcode.MULTI, body))
    written = world.replica.load.namespaces.written_bytes
    assert {name: each.count for name, each in written.items()} == {"a": 2, "b": 1}


def test_four_letter_words_do_not_count_as_replies_to_clients(world: World) -> None:
    world.replica.words[b"mntr"] = lambda *_: b"x" * 20_000
    world.port._is_sampling = True
    asking = world.call()
    asking.say(b"mntr")
    assert asking.read() == b"x" * 20_000
    assert (world.port.traffic.last_reply_bytes, world.port.traffic.reply_bytes.count) == (-1, 0)


def test_a_new_clients_first_request_is_sampled_although_it_has_only_just_connected(world: World) -> None:
    world.make(b"/app")
    world.port._is_sampling = True
    caller = world.join()
    caller.say(get_data(1, b"/app"))
    caller.say(get_data(2, b"/app"))
    assert world.port.traffic.reads_ms.count == 1, "and the second one when the next look is due"


def test_a_sample_represents_all_traffic_since_the_previous_one(world: World) -> None:
    world.make(b"/app")
    caller = world.join()
    for xid in range(1, 10):
        caller.say(get_data(xid, b"/app"))
    caller.replies()
    ask(world, caller, get_data(10, b"/app"))
    seen = world.port.traffic
    assert seen.reads_ms.count == 10
    assert seen.received_bytes == world.replica.stats.requests * len(get_data(1, b"/app"))
    assert world.replica.stats.operations[4] == 10


def test_a_flood_is_extrapolated_from_samples_by_namespace(world: World) -> None:
    world.make(b"/app")
    caller = world.join()
    for _ in range(100):
        caller.say(get_data(1, b"/app") * 50)
        caller.replies()
    assert world.replica.load.namespaces.read_bytes["app"].count == pytest.approx(5_000, rel=0.3)


def test_a_read_of_a_very_long_path_counts_with_its_data(world: World) -> None:
    path = b"/app/" + b"x" * 300
    world.make(b"/app")
    world.make(path, b"y" * 1_000)
    ask(world, world.join(), get_data(1, path))
    assert world.replica.load.namespaces.read_bytes["app"].sum == pytest.approx(len(path) + 1_072, rel=0.05)


def test_only_a_hundred_first_parts_are_distinguished(world: World) -> None:
    caller = world.join()
    for number in range(accounting.NAMESPACES_MAX + 5):
        ask(world, caller, create(number, b"/%d" % number, b""))
    written = world.replica.load.namespaces.written_bytes
    assert len(written) == accounting.NAMESPACES_MAX + 1
    assert written[accounting.OTHERS].count == 5
