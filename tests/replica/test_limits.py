"""An operator's limits on one replica: rates, refusals, ended sessions, and who can make a limit."""

import pytest

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import Frames
from tests.replica.limited_world import STEP_MS, LimitedWorld, encoded
from tools.harness.turns import NO_PEERS
from zkstore.errors import InvalidAclError, NoAuthError
from zkstore.model.acl import OPEN_ACL, SUPER
from zkstore.model.client_limits import LIMITS, Action
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.protocol import jute
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.noop_write import NOOP_WRITE_BODY, OVERTAKING_XIDS, XID_CONFIRM
from zkstore.protocol.opcodes import XID_PING, CreateMode, Opcode
from zkstore.protocol.records import CreateRequest, DeleteRequest, RequestHeader, SetDataRequest
from zkstore.replica import server_writes
from zkstore.replica.clients.authentication import add_identities


def flood(client: Client, requests: int, path: bytes = b"/") -> None:
    frames = Frames()
    client.receive(b"".join(frames.exists(path) for _ in range(requests)))


def multi(xid: int, body: bytes = NOOP_WRITE_BODY) -> bytes:
    return jute.buffer(RequestHeader(xid, Opcode.MULTI).encode() + body)


@pytest.fixture
def world() -> LimitedWorld:
    return LimitedWorld()


@pytest.mark.parametrize("target", ["session", "10.0.0.7", "10.0.0.0/29", "digest:bob", "/hot"])
def test_a_rate_slows_its_target_evenly_and_nobody_else(world: LimitedWorld, target: str) -> None:
    heavy, bystander = world.client("::ffff:10.0.0.7"), world.client("10.0.0.8")
    world.impose(heavy.session_id if target == "session" else target, 200)
    heavy.exists(b"/")
    heavy.add_auth("digest", b"bob:secret")
    flood(heavy, 1_000, b"/hot/deep/er")
    assert 19 <= len(heavy.replies()) <= 21
    flood(bystander, 1_000, b"/hotter")
    assert len(bystander.replies()) == 1_000
    assert [len(world.run(STEP_MS, heavy)[0]) for _ in range(100)] == [1] * 100
    assert world.replica.limiter.is_delaying(heavy.connection, world.replica.now_ms)
    assert not world.replica.limiter.is_delaying(bystander.connection, world.replica.now_ms)
    assert world.replica.stats.requests_delayed == 101


def test_the_wait_for_a_limit_is_no_slow_request(world: LimitedWorld) -> None:
    client = world.client()
    world.impose(client.session_id, 2)
    world.replica.load.slow.enable(100, has_peers=False)
    flood(client, 2)
    client.send.create(b"/a")
    assert len(world.run(2_000, client)[0]) == 3
    assert world.replica.load.slow.count == 0


@pytest.mark.parametrize("requests_max", [0, 2])
def test_delayed_reads_and_writes_keep_their_order(requests_max: int) -> None:
    world, frames = LimitedWorld(requests_max=requests_max), Frames()
    client = world.client()
    world.impose("/a", 100)
    client.receive(b"".join(frames.create(b"/a") + frames.set_data(b"/") + frames.exists(b"/a") for _ in range(50)))
    early, late = world.run(500, client)[0], world.run(500, client)[0]
    assert 85 <= len(early) <= 95
    assert early + late == list(range(1, 151))


@pytest.mark.parametrize("rate", [100, 4_000])
def test_clients_under_one_limit_share_it_equally(world: LimitedWorld, rate: int) -> None:
    clients = [world.client() for _ in range(4)]
    world.impose("/", rate)
    for client in clients:
        flood(client, 2_000)
        client.output()
    assert [len(xids) for xids in world.run(1_000, *clients)] == [pytest.approx(rate / 4, rel=0.05)] * 4


def test_each_part_of_a_multi_counts_for_its_own_subtree(world: LimitedWorld) -> None:
    client = world.client()
    world.impose("/a", 100)
    parts = [Ops.get_data(b"/a")] * 200 + [Ops.get_data(b"/b")] * 500
    client.send.multi_read(*parts)
    client.send.multi(*[Ops.check(b"/a")] * 100)
    client.send.exists(b"/a")
    assert [world.run(by_ms, client)[0] for by_ms in (1_890, 20, 980, 20)] == [[1], [2], [], [3]]


def test_the_parts_of_a_very_long_multi_read_are_estimated(world: LimitedWorld) -> None:
    client = world.client()
    client.get_data(b"/keeper/feature_flags")
    world.impose("/a", 1_000)
    client.send.multi_read(*[Ops.get_data(b"/a/" + b"x" * 1_000)] * 2_000)
    client.send.exists(b"/a")
    assert [world.run(by_ms, client)[0] for by_ms in (1_800, 200)] == [[2], [3]]


def test_a_client_that_waits_for_its_own_limit_holds_up_nobody_in_a_shared_one(world: LimitedWorld) -> None:
    slow, other = world.client("10.0.0.7"), world.client()
    world.impose("10.0.0.7", 1)
    world.impose("/", 200)
    flood(slow, 100)
    flood(other, 1_000)
    assert [len(xids) for xids in world.run(1_000, slow, other)] == [2, pytest.approx(220, abs=3)]


def test_a_client_keeps_its_session_however_long_it_waits_and_pings_and_closes_pass(world: LimitedWorld) -> None:
    client = world.client()
    world.impose("/", 0.005)
    flood(client, 2)
    assert [reply.xid for reply in client.replies()] == [1]
    looks_like_a_ping = bytes.fromhex("00000008fffffffe0000000b")
    client.request(Opcode.SET_DATA, SetDataRequest(b"/", looks_like_a_ping, -1).encode(), xid=3)
    client.request(Opcode.PING, b"", xid=XID_PING)
    assert [reply.xid for reply in client.replies()] == [XID_PING]
    client.request(Opcode.CLOSE_SESSION, b"", xid=4)
    xids = []
    for _ in range(40):
        client.request(Opcode.PING, b"", xid=XID_PING)
        xids += world.run(10_000, client, step_ms=1_000)[0]
    assert xids == [*[XID_PING] * 20, 2, *[XID_PING] * 20, 3, 4]
    assert looks_like_a_ping in world.tree.records[b"/"]


def test_a_delayed_client_is_read_only_up_to_a_bound_and_leaves_nothing_behind(world: LimitedWorld) -> None:
    client = world.client()
    world.impose("/", 1)
    flood(client, 100)
    assert client.replies() and not client.connection.flow.is_paused
    flood(client, 10_000)
    assert client.connection.flow.is_paused
    client.disconnect()
    assert not any(bucket.waiting for bucket in world.replica.limiter.buckets.values())


@pytest.mark.parametrize("is_lifted", [True, False])
def test_waiting_requests_go_on_once_a_limit_is_lifted_or_has_expired(world: LimitedWorld, is_lifted: bool) -> None:
    client = world.client()
    path = world.impose("/", 0.01, duration_s=1)
    flood(client, 100)
    assert world.run(900, client) == [[1]]
    if is_lifted:
        world.as_super(Opcode.DELETE, DeleteRequest(path, -1).encode())
    assert len(world.run(STEP_MS if is_lifted else 100, client)[0]) == 99
    assert path not in world.tree.records
    assert not world.replica.limiter.is_active


def test_a_limit_of_a_session_ends_with_it_and_the_last_limit_leaves_no_znode_behind(world: LimitedWorld) -> None:
    client = world.client()
    path = world.impose(client.session_id, 1)
    client.close()
    world.run(STEP_MS)
    assert path not in world.tree.records
    world.run(6_000, step_ms=1_000)
    assert LIMITS not in world.tree.records


def test_a_refusal_closes_connections_and_admits_only_super_at_the_http_port(world: LimitedWorld) -> None:
    inside, outside = world.client("10.0.0.7"), world.client("10.0.1.7")
    world.impose("10.0.0.0/24", action=Action.REFUSE, duration_s=1)
    world.impose("/", 0.01)
    assert inside.is_ended and not outside.is_ended
    again, operator = world.raw_client("10.0.0.9"), world.raw_client("10.0.0.9")
    again.send_connect()
    assert "an operator has refused 10.0.0.0/24" in (again.connection.end_reason or "")
    assert again.connection.has_hit_limit
    assert world.replica.stats.connections_refused == 2
    operator.connection.is_preauthenticated = True
    add_identities(world.replica, operator.connection, [SUPER])
    flood(operator.connect(), 100)
    assert len(operator.replies()) == 100
    world.run(1_000)
    assert not world.client("10.0.0.7").is_ended


def test_limits_that_a_server_has_caught_up_with_hold_before_its_next_tick(world: LimitedWorld) -> None:
    refusal = encoded("10.0.0.7", None, Action.REFUSE, duration_s=60)
    for path, data in ((LIMITS, b""), (LIMITS + b"/1", refusal)):
        server_writes.write(world.replica, Opcode.CREATE, CreateRequest(path, data, SUPER_ACL, 0).encode())
    world.run_disk()
    world.replica.go_idle("it has yet to join")
    world.replica.lead(1, NO_PEERS)
    refused = world.raw_client("10.0.0.7")
    refused.send_connect()
    assert "an operator has refused 10.0.0.7" in (refused.connection.end_reason or "")


@pytest.mark.parametrize("is_connected", [True, False])
@pytest.mark.parametrize("is_local", [True, False])
def test_a_session_is_ended_on_request(is_local: bool, is_connected: bool) -> None:
    world = LimitedWorld(local_sessions=is_local)
    client, other = world.client(), world.client()
    client.create(b"/lock", flags=CreateMode.EPHEMERAL)
    assert (b"/lock" in world.tree.records) is not is_local
    if not is_connected:
        client.disconnect()
    path = world.impose(client.session_id, action=Action.END)
    assert client.is_ended and not other.is_ended
    assert not {path, b"/lock"} & world.tree.records.keys()
    assert client.reconnect().timeout_ms == 0


@pytest.mark.parametrize("skip_acl", [False, True])
def test_a_stranger_can_neither_make_nor_change_nor_lift_a_limit(skip_acl: bool) -> None:
    world, data = LimitedWorld(skip_acl=skip_acl), encoded("127.0.0.1", None, Action.REFUSE)
    stranger = world.client()
    assert [stranger.create(path, data).code for path in (LIMITS, LIMITS + b"/x")] == [0, 0]
    assert stranger.set_acl(LIMITS + b"/x", SUPER_ACL).code == InvalidAclError.code
    world.run(STEP_MS)
    assert not world.replica.limiter.buckets
    assert [stranger.delete(path).code for path in (LIMITS + b"/x", LIMITS)] == [0, 0]
    path = world.impose("/a", 1)
    tries = stranger.create(LIMITS + b"/y", data), stranger.set_data(path, data), stranger.delete(path)
    assert {reply.code for reply in (*tries, stranger.set_acl(LIMITS, OPEN_ACL))} == {NoAuthError.code}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"[" * 100_000, "no JSON object"),
        (b'{"action": ["dance"]}', "no action"),
        (b'{"action": "limit", "target": "/", "rate": 0}', "the rate is"),
        (encoded("/", 1), "changed after its creation"),
    ],
    ids=range(4),
)
def test_a_malformed_or_changed_limit_is_ignored_with_one_warning(world: LimitedWorld, data: bytes, said: str) -> None:
    path = world.store(data)
    if "changed" in said:
        world.as_super(Opcode.SET_DATA, SetDataRequest(path, data, -1).encode())
    world.impose("/good", 1)
    assert [target.text for _, target in world.replica.limiter.buckets] == ["/good"]
    assert sum(said in notice and "is ignored" in notice for notice in world.replica.notices) == 1


@pytest.mark.parametrize("xid", [7, XID_CONFIRM])
@pytest.mark.parametrize("target", ["10.0.0.7", "/"])
def test_a_lock_holders_noop_write_passes_a_limit_but_a_flood_of_them_does_not(
    world: LimitedWorld, target: str, xid: int
) -> None:
    holder, neighbour = world.client("10.0.0.7"), world.client("10.0.0.7")
    world.impose(target, 0.01)
    flood(neighbour, 5)
    for count in (1, 1, 100):
        holder.receive(multi(xid) * count)
        assert world.run(200, holder) == [[xid]]


@pytest.mark.parametrize("xid", OVERTAKING_XIDS)
def test_a_noop_write_with_a_reserved_xid_overtakes_a_limit(world: LimitedWorld, xid: int) -> None:
    holder, frames = world.client(), Frames()
    world.impose(holder.session_id, 10)
    before, after = (b"".join(frames.set_data(b"/") for _ in range(10)) for _ in range(2))
    holder.receive(before + multi(xid) + after)
    (xids,) = world.run(3_000, holder)
    assert xids == [1, 2, xid, *range(3, 21)]  # The first two pass as a burst.


@pytest.mark.parametrize(
    ("xid", "body"), [(77, NOOP_WRITE_BODY), (XID_CONFIRM, MultiRequest(()).encode())], ids=["xid", "body"]
)
def test_no_other_multi_overtakes_a_limit(world: LimitedWorld, xid: int, body: bytes) -> None:
    client = world.client()
    world.impose(client.session_id, 10)
    flood(client, 10)
    client.receive(multi(xid, body))
    assert world.run(3_000, client) == [[*range(1, 11), xid]]


def test_a_noop_write_that_cannot_pass_at_once_is_the_next_to_be_executed(world: LimitedWorld) -> None:
    holder = world.client()
    world.impose(holder.session_id, 10)
    flood(holder, 10)
    for xid in OVERTAKING_XIDS:  # The second comes too soon to be free.
        holder.receive(multi(xid))
    assert world.run(3_000, holder) == [[1, 2, *OVERTAKING_XIDS, *range(3, 11)]]


@pytest.mark.parametrize("is_over_http", [False, True])
@pytest.mark.parametrize("is_super", [False, True])
def test_only_super_over_http_is_exempt_from_a_rate(world: LimitedWorld, is_over_http: bool, is_super: bool) -> None:
    client = world.client()
    client.connection.is_preauthenticated = is_over_http
    add_identities(world.replica, client.connection, [SUPER] if is_super else [])
    world.impose("/hot", 10)
    flood(client, 50, b"/hot")
    assert (len(client.replies()) == 50) == (is_over_http and is_super)
