"""ClickHouse Keeper's reads, and its form of multiRead."""

import itertools
import struct

import pytest

from tests.replica.client import Client, Reply
from tests.replica.keeper.exchanges import exchange
from tests.replica.keeper.frames import (
    ALL,
    CHANGED,
    CHILD,
    CREATED,
    END,
    EPHEMERAL,
    MARSHALLING,
    NO_AUTH,
    NO_LIMIT,
    NO_NODE,
    PERSISTENT,
    SYSTEM_ERROR,
    Request,
    ask,
    call,
    create,
    failed,
    filtered_list,
    list_recursive,
    list_with,
    make,
    multi,
    multi_read,
    names,
    packed,
    read,
    read_flags,
    remove,
    remove_recursive,
    result,
    set_data,
    text,
    vector,
)
from tests.replica.world import World
from zkstore import limits
from zkstore.protocol.jute import Reader
from zkstore.protocol.responses import ListWithDataResponse

UNREADABLE = ((30, "world", "anyone"),)


def fill(client: Client) -> bytes:
    """Create a parent with a child of each kind, and return its Stat."""
    client.create(b"/p")
    client.create(b"/p/plain", b"one")
    client.create(b"/p/mine", b"two", flags=1)
    client.create_container(b"/p/box")
    return packed(client.stat(b"/p"))


def test_a_filtered_list_returns_one_kind_of_children(client: Client) -> None:
    stat = fill(client)
    assert ask(client, filtered_list(b"/p", ALL)) == names(b"plain", b"mine", b"box") + stat
    assert ask(client, filtered_list(b"/p", PERSISTENT)) == names(b"plain", b"box") + stat
    assert ask(client, filtered_list(b"/p", EPHEMERAL)) == names(b"mine") + stat
    assert ask(client, filtered_list(b"/", PERSISTENT)) == names(b"zookeeper", b"p") + packed(client.stat(b"/"))


def test_a_list_returns_the_stats_and_the_data_that_are_requested(client: Client) -> None:
    stat = fill(client)
    head = names(b"plain", b"box") + stat
    stats = vector(packed(client.stat(b"/p/plain")), packed(client.stat(b"/p/box")))
    assert ask(client, list_with(b"/p", PERSISTENT)) == head + stats + names(b"one", b"")
    assert ask(client, list_with(b"/p", PERSISTENT, data=False)) == head + stats + vector()
    assert ask(client, list_with(b"/p", PERSISTENT, stat=False)) == head + vector() + names(b"one", b"")
    assert ask(client, list_with(b"/p", stat=False, data=False)) == names(b"plain", b"mine", b"box") + stat + bytes(8)
    client.set_data(b"/p/mine", None)
    assert ask(client, list_with(b"/p", EPHEMERAL, stat=False)) == names(b"mine") + stat + vector() + vector(
        b"\xff" * 4
    )


def test_a_list_that_tells_more_than_names_needs_every_child_to_be_readable(client: Client) -> None:
    fill(client)
    client.set_acl(b"/p/box", UNREADABLE)
    assert call(client, filtered_list(b"/p", ALL)).code == 0
    for request in (filtered_list(b"/p", EPHEMERAL, watch=True), list_with(b"/p", watch=True), list_with(b"/p/box")):
        assert ask(client, request) == NO_AUTH
    for request in (filtered_list(b"/p/new", ALL, watch=True), list_with(b"/p/new", watch=True)):
        assert ask(client, request) == NO_NODE
    make(client, b"/p/new", b"/p/new/a")
    assert client.events() == []


@pytest.mark.parametrize(
    "request_", [filtered_list(b"/", ALL, True), filtered_list(b"/", 2, True), list_with(b"/", watch=True)]
)
def test_a_list_sets_a_watch_on_the_children(client: Client, request_: Request) -> None:
    call(client, request_)
    make(client, b"/a", b"/b")
    assert client.events() == [(CHILD, b"/")]


def test_a_recursive_list_goes_breadth_first_up_to_its_limit_and_skips_the_unreadable(client: Client) -> None:
    make(client, b"/t", b"/t/a", b"/t/a/x", b"/t/a/x/deep", b"/t/b", b"/t/b/y", b"/tt")
    paths = [b"/t/a", b"/t/b", b"/t/a/x", b"/t/b/y", b"/t/a/x/deep"]
    for limit in (0, 1, 2, 3, 5, NO_LIMIT):
        assert ask(client, list_recursive(b"/t", limit)) == names(*paths[:limit])
    assert ask(client, list_recursive(b"/tt")) == names()
    client.set_acl(b"/t/a", UNREADABLE)
    assert ask(client, list_recursive(b"/t", 2)) == names(b"/t/b", b"/t/b/y")
    assert (ask(client, list_recursive(b"/t/a")), ask(client, list_recursive(b"/none"))) == (NO_AUTH, NO_NODE)


def test_each_part_of_a_multi_read_is_what_it_would_be_alone(client: Client) -> None:
    fill(client)
    client.create(b"/secret", acl=UNREADABLE)
    parts = [
        part
        for path in (b"/p", b"/none", b"/secret", b"/p/plain")
        for part in (
            *(read(each, path) for each in (3, 4, 8, 12)),
            filtered_list(path, 1),
            list_with(path),
            list_recursive(path),
        )
    ]
    alone = [call(client, part) for part in parts]
    assert {reply.code for reply in alone} == {0, NO_NODE, NO_AUTH}
    results = [result(part.opcode, reply.body, reply.code) for part, reply in zip(parts, alone, strict=True)]
    assert ask(client, multi_read(*parts)) == b"".join(results) + END


def test_the_log_names_each_part_of_a_multi_read_that_an_acl_refuses() -> None:
    world = World()
    client = world.client()
    assert read_flags(client)
    client.create(b"/secret", acl=UNREADABLE)
    ask(client, multi_read(read(3, b"/secret"), list_recursive(b"/secret"), read(4, b"/secret"), list_with(b"/none")))
    refused = [line.split()[:2] for line in world.replica.client_log.take_lines() if "gets NoAuth" in line]
    assert refused == [["exists", "/secret"], ["getChildrenRecursive", "/secret"], ["getData", "/secret"]]


def test_a_multi_read_sets_the_watches_of_its_parts(client: Client) -> None:
    make(client, b"/data", b"/list", b"/unwatched")
    watched = read(4, b"/data", True), read(12, b"/list", True), read(3, b"/awaited", True), read(4, b"/missed", True)
    call(client, multi_read(*watched, read(4, b"/unwatched")))
    call(client, multi(set_data(b"/data", b""), set_data(b"/unwatched", b"")))
    make(client, b"/list/a", b"/awaited", b"/missed")
    assert client.events() == [(CHANGED, b"/data"), (CHILD, b"/list"), (CREATED, b"/awaited")]


def test_a_malformed_multi_read_fails_as_a_whole(client: Client) -> None:
    assert ask(client, multi_read(read(4, b"/"), remove(b"/a"))) == MARSHALLING
    assert ask(client, Request(22, multi_read(read(4, b"/")).body[:-9])) == MARSHALLING


def test_a_client_that_has_not_read_the_flags_gets_apaches_multi_read(client: Client) -> None:
    other = client.world.client()
    assert ask(other, multi_read(read(4, b"/none", True))) == failed(NO_NODE)
    assert ask(other, multi_read(read(3, b"/"))) == MARSHALLING
    assert ask(client, multi_read(read(4, b"/none"))) == result(4, code=NO_NODE) + END


def test_a_persistent_watch_is_added_checked_and_removed_as_announced(client: Client) -> None:
    def about(opcode: int, number: int) -> Request:
        return Request(opcode, text(b"/a") + struct.pack(">i", number))

    assert ask(client, about(106, 1)) == bytes(4)
    make(client, b"/a", b"/a/b")
    assert client.events() == [(CREATED, b"/a"), (CREATED, b"/a/b")]
    assert [ask(client, about(opcode, 5)) for opcode in (17, 18, 17, 18)] == [b"", b"", -121, -121]


def test_reads_behind_a_write_see_it(client: Client) -> None:
    for request in (create(b"/a"), create(b"/a/b"), list_recursive(b"/a"), remove_recursive(b"/a"), list_with(b"/a")):
        client.request(*request)
    client.world.run_disk()
    assert [reply[2:] for reply in client.replies()][2:] == [(0, names(b"/a/b")), (0, b""), (NO_NODE, b"")]


# --- long reads -----------------------------------------------------------------------------------


def with_many_children(world: World, count: int) -> Client:
    client = world.client()
    make(client, b"/p", *(b"/p/%d" % number for number in range(count)))
    return client


def take_turns(world: World, client: Client) -> tuple[Reply, int]:
    """Return the client's next reply, and the number of turns until then."""
    for turns in range(1_000):
        if replies := client.replies():
            return replies[0], turns
        world.replica.serve_queue()
    raise AssertionError("the reply never comes")


def test_a_long_list_takes_several_turns_and_shows_the_moment_of_its_request() -> None:
    filled = with_many_children(World(), 13_000).world
    world = World(filled.tree, is_stepped=True, turn_ns=200_000)
    world.clock.step_ns = 400_000
    reader, writer = world.client(), world.client()
    reader.request(*list_with(b"/p"))
    assert call(writer, multi(set_data(b"/p/12999", b"late"), remove(b"/p/12998"))).codes == [0, 0]
    turns = itertools.count()
    (reply,) = exchange(reader, meanwhile=turns.__next__)
    response = ListWithDataResponse.decode(Reader(reply.body))
    assert next(turns) > 3
    assert (len(response.children), response.stat.num_children, set(response.values)) == (13_000, 13_000, {b""})


def test_a_list_that_begins_within_a_segment_shows_the_earlier_writes_but_not_the_later_ones() -> None:
    world = World(is_stepped=True, turn_ns=1 << 30, window_ns=1 << 30)
    reader, writer = world.client(), world.client()
    reader.request(*multi(create(b"/p"), *(create(b"/p/%d" % number, b"early") for number in range(5_000))))
    world.replica.serve_queue()
    reader.request(*list_with(b"/p"))
    writer.request(*set_data(b"/p/4999", b"late"))
    world.clock.step_ns = 400_000
    world.seal()
    world.finish()
    assert (len(reader.replies()), len(writer.replies())) == (1, 1)
    response = ListWithDataResponse.decode(Reader(take_turns(world, reader)[0].body))
    assert list(response.values) == [b"early"] * 5_000


def test_a_multi_read_with_many_new_names_takes_several_turns_and_its_events_follow_it() -> None:
    filled = with_many_children(World(), 13_000).world
    world = World(filled.tree, is_stepped=True, turn_ns=200_000)
    world.clock.step_ns = 400_000
    reader, writer = world.client(), world.client()
    read_flags(reader)
    reader.request(*multi_read(read(4, b"/p/0", watch=True), filtered_list(b"/p", ALL, watch=True)))
    assert call(writer, multi(set_data(b"/p/0", b"late"), remove(b"/p/12999"))).codes == [0, 0]
    assert reader.take() == []
    reply, turns = take_turns(world, reader)
    assert turns > 1
    assert text(b"late") not in reply.body
    assert names(*(b"%d" % number for number in range(13_000))) in reply.body
    assert reader.events() == [(CHANGED, b"/p/0"), (CHILD, b"/p")]


def code_between_writes(client: Client, request: Request) -> int:
    """Return the code of a read that has to be served in one step, because a later write is already in flight."""
    for each in (set_data(b"/", b""), request, set_data(b"/", b"")):
        client.request(*each)
    client.world.run_disk()
    return client.replies()[1].code


def test_only_a_reply_that_is_built_in_one_step_has_the_usual_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 4_000)
    client = World(frame_bytes_max=4_000, turn_ns=1 << 30).client()
    read_flags(client)
    for path in (b"/p", *(b"/p/%d" % number + b"x" * 1_500 for number in range(3))):
        client.create(path, bytes(1_500))
    long = list_with(b"/p"), filtered_list(b"/p", PERSISTENT), list_recursive(b"/p")
    for request in (*long, *map(multi_read, long), multi_read(*[read(4, b"/p")] * 200)):
        assert (call(client, request).code, code_between_writes(client, request)) == (0, MARSHALLING)
    assert code_between_writes(client, list_recursive(b"/p", 2)) == 0


def test_only_a_multi_read_that_is_served_in_one_step_has_a_limit_of_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ONE_STEP_ZNODES_MAX", 5_000)
    client = with_many_children(World(turn_ns=1 << 30, window_ns=1 << 30, deferred_bytes_max=1 << 30), 1_000)
    read_flags(client)
    request = multi_read(*[filtered_list(b"/p", EPHEMERAL)] * 20)
    assert (call(client, request).code, code_between_writes(client, request)) == (0, SYSTEM_ERROR)
