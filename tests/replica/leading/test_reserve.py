"""Small writes to a full tree, and the bounds of what one write may expand to."""

from itertools import count

import pytest

from tests.replica.client import Client, Ops
from tests.replica.ensemble import Ensemble
from tests.replica.keeper import frames
from tests.replica.world import World
from zkstore import limits
from zkstore.model import acl as acls
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest

OK, SYSTEM_ERROR, INVALID_ACL = 0, -1, -114
RESERVE_BYTES = 8 << 20
EPHEMERAL = 1
AUTH = ((31, "auth", ""),)


def fill(world: World, reserve_bytes: int = RESERVE_BYTES) -> None:
    world.replica.reserve_bytes, world.replica.is_memory_tight = reserve_bytes, True
    world.pass_time(100)


def drain(client: Client, data: bytes = bytes(500), flags: int = 0) -> int:
    """Create znodes until one is refused; how many were taken."""
    return next(n for n in count() if client.create(b"/%x-%d" % (client.session_id, n), data, flags).code != OK)


def test_a_client_that_has_drawn_its_part_is_refused_and_its_neighbour_is_not(world: World) -> None:
    greedy, neighbour = world.client(), world.client()
    fill(world)
    assert greedy.create(b"/large", bytes(100_000)).code == SYSTEM_ERROR
    assert 50 < drain(greedy) < 70
    assert drain(greedy.reconnect(), b"") == 0
    assert neighbour.create(b"/mine", bytes(10_000)).code == OK
    assert world.client().create(b"/a newcomer's", bytes(1_000)).code == OK


def test_keepers_writes_cost_what_they_create_and_refund_what_they_delete(world: World) -> None:
    client = world.client()
    client.create(b"/there")
    fill(world)
    there, large = (frames.create_if_not_exists(path, bytes(100_000)) for path in (b"/there", b"/large"))
    assert frames.call(client, frames.multi(frames.check_not_exists(b"/large"), there)).codes == [OK, OK]
    for request in (large, frames.multi(frames.try_remove(b"/there"), there)):
        assert frames.ask(client, request) == SYSTEM_ERROR
    half = frames.multi(frames.remove_recursive(b"/none"), frames.create_if_not_exists(b"/there/half", bytes(40_000)))
    assert frames.call(client, half).codes == [OK, OK]
    assert client.create(b"/other", bytes(40_000)).code == SYSTEM_ERROR
    assert frames.ask(client, frames.remove_recursive(b"/there")) == b""
    assert client.create(b"/other", bytes(40_000)).code == OK


def test_a_large_value_may_be_written_back_only_unchanged_and_to_claim_it(world: World) -> None:
    client, item = world.client(), bytes(200_000)
    client.create(b"/item", item)
    fill(world)
    claim = Ops.create(b"/claim", b"", EPHEMERAL)
    assert client.set_data(b"/item", item).code == SYSTEM_ERROR
    assert client.multi(Ops.set_data(b"/item", b"x" + item[1:]), claim).code == SYSTEM_ERROR
    assert client.multi(Ops.set_data(b"/item", item), claim).codes == [OK, OK]


def test_new_sessions_take_nothing_from_older_ones(world: World) -> None:
    neighbour = world.client()
    fill(world, 2 << 20)
    before, sessions = world.tree.data_bytes, 0
    while drain(client := world.client(), b""):
        client.close()
        sessions += 1
    assert sessions > 500
    assert world.tree.data_bytes - before < 1 << 20
    assert neighbour.create(b"/mine", bytes(10_000)).code == OK


def test_a_new_session_takes_a_lock_after_others_have_reconnected_until_nothing_was_left(world: World) -> None:
    fill(world, 2 << 20)
    while drain(client := world.client(), b""):
        client.close()
    for _ in range(3):
        client = world.client()
        assert client.create(b"/lock", b"host-1", EPHEMERAL).code == OK
        client.close()


def test_one_address_cannot_drain_the_part_of_older_sessions(world: World) -> None:
    crowd, neighbour = [world.client("10.0.0.1") for _ in range(300)], world.client("10.0.0.2")
    fill(world, 1 << 20)
    assert [drain(client) for client in crowd][-1] == 0
    assert neighbour.create(b"/mine", bytes(1_000)).code == OK


def test_a_lock_can_be_taken_and_a_status_be_set_for_ever(client: Client) -> None:
    client.create(b"/status", bytes(1_000))
    fill(client.world)
    for number in range(300):
        assert client.create(b"/lock", bytes(1_000), EPHEMERAL).code == OK
        assert client.set_data(b"/status", bytes(500 + number % 3 * 500)).code == OK
        assert client.delete(b"/lock").code == OK


def test_the_end_of_a_session_gives_back_what_its_ephemerals_drew(world: World) -> None:
    fill(world)
    taken = set()
    for _ in range(100):
        taken.add(drain(client := world.client(), flags=EPHEMERAL))
        client.close()
    assert len(taken) == 1 and taken != {0}


def test_a_write_that_fails_draws_nothing(client: Client) -> None:
    fill(client.world)
    for _ in range(100):
        client.create(b"/no/parent", bytes(5_000))
        client.multi(Ops.create(b"/a", bytes(5_000)), Ops.check(b"/none"))
    assert client.create(b"/a", bytes(50_000)).code == OK


def test_no_other_write_grows_the_tree_for_nothing(client: Client) -> None:
    client.create(b"/a")
    fill(client.world)
    drain(client, b"")
    first = b"/%x-0" % client.session_id
    acl = tuple((31, "digest", f"{number}:x") for number in range(100))
    refused = [
        client.set_data(b"/a", bytes(1_000)),
        client.set_acl(b"/a", acl),
        client.create_ttl(b"/b", 1),
        client.create_container(b"/b"),
        client.multi(Ops.check(b"/a"), Ops.delete(first), Ops.create(first, bytes(1_000))),
    ]
    assert [reply.code for reply in refused] == [SYSTEM_ERROR] * 5


def test_the_reserve_is_whole_again_when_the_tree_has_had_room(client: Client) -> None:
    fill(client.world)
    drain(client)
    client.world.replica.is_memory_tight = False
    client.world.pass_time(100)
    fill(client.world)
    assert client.create(b"/again", bytes(10_000)).code == OK


def test_sessions_that_are_left_behind_are_bounded_while_the_tree_is_full(world: World) -> None:
    fill(world)
    opened = 0
    while True:
        (client := world.raw_client()).send_connect()
        if client.is_ended:
            break
        client.disconnect()
        opened += 1
    world.run_disk()
    assert (opened, client.connection.end_reason) == (6_144, "the server has no memory for another session")
    assert client.connection.has_hit_limit
    assert world.client("10.0.0.2").session_id
    for _ in range(15):
        world.pass_time(3_000)
        world.run_disk()
    assert world.client().session_id


def test_small_writes_pass_at_every_server_while_a_follower_is_full() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.leader().replica.reserve_bytes = RESERVE_BYTES
    ensemble.followers()[0].replica.is_memory_tight = True
    ensemble.pass_time(1_500)
    for host in ensemble.nodes.values():
        client = host.client()
        assert client.create(b"/large", bytes(100_000)).code == SYSTEM_ERROR
        assert client.create(b"/at-%d" % host.server_id).code == OK
    ensemble.check()


# --- what `auth` expands to -----------------------------------------------------------------------


@pytest.fixture
def wordy(client: Client) -> Client:
    """Its identities are a megabyte long."""
    for number in range(255):
        assert client.add_auth("digest", b"%04000d:x" % number) == OK
    return client


def with_auth(number: int) -> Op:
    return Op(Opcode.CREATE, CreateRequest(b"/%d" % number, b"", AUTH, 0))


def test_an_acl_expands_to_no_more_than_a_client_could_write_out(wordy: Client) -> None:
    assert wordy.create(b"/once", acl=AUTH).code == OK
    twice = ((1, "auth", ""), (30, "auth", ""))
    assert [wordy.create(b"/twice", acl=twice).code, wordy.set_acl(b"/once", twice).code] == [INVALID_ACL] * 2


def test_the_acls_of_a_multi_are_bounded_together(wordy: Client) -> None:
    assert wordy.multi(*map(with_auth, range(100))).codes == [0, 0, INVALID_ACL] + [-2] * 97
    assert b"/0" not in wordy.world.tree.records


def test_the_longest_multi_of_one_user_is_taken(client: Client) -> None:
    client.add_auth("digest", b"a-service-account:secret")
    assert set(client.multi(*map(with_auth, range(20_000))).codes) == {0}


def test_an_expanded_acl_counts_as_under_way(wordy: Client) -> None:
    replica = wordy.world.replica
    replica.window.bytes_max = limits.FRAME_BYTES_MAX
    for number in range(5):
        wordy.send.create(b"/%d" % number, acl=AUTH)
    assert (replica.role.outstanding_count, wordy.is_blocked) == (1, True)


def test_a_leader_that_is_swamped_refuses_what_would_expand(wordy: Client) -> None:
    world, other = wordy.world, wordy.world.client()
    world.replica.window.bytes_max = 1_000
    other.send.create(b"/large", bytes(10_000))
    wordy.send.create(b"/a", acl=AUTH)
    world.run_disk()
    assert [reply.code for reply in wordy.replies()] == [SYSTEM_ERROR]


def test_the_leader_keeps_no_long_identities_of_a_session(wordy: Client) -> None:
    identities, _ = wordy.world.leading.queue.origins.logged[wordy.session_id]
    assert sum(len(identity.id) for identity in identities) < 100


def test_a_long_id_of_scheme_ip_is_refused_and_not_cached(client: Client) -> None:
    before = acls._network.cache_info().misses
    assert client.create(b"/a", acl=((31, "ip", "1" * 100_000),)).code == INVALID_ACL
    assert acls._network.cache_info().misses == before
