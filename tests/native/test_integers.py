"""Numbers at the edges of their fields, where a machine word could overflow or lose its sign. Both builds run this."""

from typing import Any

import pytest

from tests.replica.client import Client, Ops
from tests.replica.world import World
from zkstore.errors import BadArgumentsError, BadVersionError, DamageError, MarshallingError, TruncatedRecordError
from zkstore.model import record
from zkstore.model.acl import OPEN_ACL
from zkstore.model.apply import apply_segment
from zkstore.model.record import TTL_MS_MAX
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.protocol import jute, segment
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathWatchRequest, SetDataRequest

pytestmark = pytest.mark.request_path

INT_MIN, INT_MAX = -(1 << 31), (1 << 31) - 1
LONG_MIN, LONG_MAX = -(1 << 63), (1 << 63) - 1


def client_with(zxid: int = 1, **fields: int) -> Client:
    """Return a client of a server whose znode /a was created at `zxid`, and has these fields in its Stat."""
    tree = Tree.new()
    apply_segment(tree, zxid, [CreateTxn(CREATE, 0, 0, 0, b"/a", b"", None, 0)])
    tree.put(b"/a", record.with_stat(tree.records[b"/a"], tree.stat(b"/a")._replace(**fields)))
    tree.seal()
    return World(tree).client()


@pytest.mark.parametrize("versions", [(INT_MAX - 1, INT_MAX, INT_MIN, INT_MIN + 1), (-3, -2, 0, 1)], ids=str)
def test_versions_wrap_and_skip_minus_one_while_writes_are_in_flight(versions: tuple[int, ...]) -> None:
    client = client_with(version=versions[0], aversion=versions[0])
    for version in versions[:-1]:
        client.send.set_data(b"/a", b"", version)
        client.send.set_acl(b"/a", OPEN_ACL, version)
    client.world.run_disk()
    assert [(reply.stat.version, reply.stat.aversion) for reply in client.replies()[1::2]] == [
        (version, version) for version in versions[1:]
    ]
    assert client.delete(b"/a", versions[-1] ^ INT_MIN).code == BadVersionError.code


def test_cversion_wraps_without_disturbing_the_sequence_counter() -> None:
    client = client_with(cversion=INT_MAX - 1)
    assert [client.create(b"/a/", flags=2).path for _ in range(2)] == [b"/a/1073741823", b"/a/1073741824"]
    assert client.stat(b"/a").cversion == INT_MIN


def test_the_sequence_counter_wraps_to_the_lowest_number_within_a_multi() -> None:
    client = client_with(cversion=-2)
    client.multi(*[Ops.create(b"/a/", flags=2)] * 2)
    assert client.create(b"/a/", flags=2).path == b"/a/-2147483647"
    assert client.get_children(b"/a").children == [b"-2147483647", b"-2147483648", b"2147483647"]


@pytest.mark.parametrize("xid", [INT_MIN, 0, INT_MAX])
def test_an_xid_comes_back_and_is_logged(xid: int) -> None:
    client = client_with()
    client.request(Opcode.SET_DATA, SetDataRequest(b"/a", b"", -1).encode(), xid)
    client.request(Opcode.GET_DATA, PathWatchRequest(b"/a", False).encode(), xid)
    client.world.run_disk()
    assert [(reply.xid, reply.code) for reply in client.replies()] == [(xid, 0)] * 2
    assert segment.txns(client.world.segments[-1])[0].cxid == xid


@pytest.mark.parametrize("zxid", [INT_MAX - 2, (1 << 32) + INT_MAX - 2, LONG_MAX - 100])
def test_zxids_keep_all_their_bits(zxid: int) -> None:
    client = client_with(zxid)
    client.exists(b"/a/b", watch=True)
    client.send.create2(b"/a/b")
    client.send.set_data(b"/a/b")
    client.world.run_disk()
    event, created, changed = client.take()
    assert (event.zxid, created.zxid, changed.zxid) == (zxid + 2, zxid + 2, zxid + 3)
    assert (*client.stat(b"/a/b")[:2], client.stat(b"/a").pzxid) == (zxid + 2, zxid + 3, zxid + 2)


@pytest.mark.parametrize("server_id", [127, 128, 254, 255])
def test_a_session_id_with_any_top_byte_owns_its_ephemerals(server_id: int) -> None:
    world = World(server_id=server_id)
    owner, other = world.client(), world.client()
    assert owner.session_id >> 56 & 0xFF == server_id
    assert owner.create2(b"/open", flags=1).stat.ephemeral_owner == owner.session_id
    owner.create(b"/guarded", flags=1, acl=((31, "ip", "127.0.0.1"),))
    assert owner.get_ephemerals().children == [b"/guarded", b"/open"]
    owner.close()
    assert other.get_children(b"/").children == [b"zookeeper"]
    assert world.check_chain().digest == world.tree.digest


@pytest.mark.parametrize("ttl_ms", [LONG_MIN, -1, 0, 1, INT_MAX + 1, TTL_MS_MAX, TTL_MS_MAX + 1, LONG_MAX])
def test_a_ttl_is_stored_whole_or_refused(ttl_ms: int) -> None:
    client = client_with()
    reply = client.create_ttl(b"/t", ttl_ms)
    if 0 < ttl_ms <= TTL_MS_MAX:
        assert (reply.stat.ephemeral_owner, record.ttl_ms_of(client.world.tree.reapable[b"/t"])) == (0, ttl_ms)
    else:
        assert reply.code == BadArgumentsError.code


@pytest.mark.parametrize("time_ms", [LONG_MIN, -1, INT_MAX + 1, LONG_MAX])
def test_any_wall_clock_time_is_stored(time_ms: int) -> None:
    client = client_with()
    client.world.replica.time_ms = time_ms
    client.create(b"/b")
    assert client.set_data(b"/b").stat[2:4] == (time_ms, time_ms)


@pytest.mark.parametrize("length", [INT_MIN, -2, 99, INT_MAX - 4, INT_MAX])
def test_a_length_that_does_not_fit_its_request_is_refused(length: int) -> None:
    client, path, wrong = client_with(), jute.buffer(b"/a"), jute.int32(length) + bytes(12)
    client.request(Opcode.GET_DATA, wrong)
    client.request(Opcode.SET_DATA, path + wrong)
    client.request(Opcode.SET_ACL, path + jute.int32(1) + jute.int32(31) + wrong)
    client.world.run_disk()
    assert [reply.code for reply in client.replies()] == [MarshallingError.code] * 3


@pytest.mark.parametrize("length", [INT_MIN, -1, 7, INT_MAX])
def test_a_frame_of_an_impossible_length_ends_the_connection(length: int) -> None:
    client = client_with()
    client.receive(jute.int32(length) + bytes(12))
    assert client.is_ended


@pytest.mark.parametrize("size", [LONG_MIN, -1, 5, LONG_MAX])
def test_a_reader_never_leaves_its_bytes(size: int) -> None:
    with pytest.raises(TruncatedRecordError):
        Reader(bytes(9), 4, 8).fixed(size)


@pytest.mark.parametrize("owner", [LONG_MAX + 1, 1.5, None, "1"])
def test_a_stored_owner_that_is_no_64_bit_number_is_damage(owner: Any) -> None:
    tree = Tree.new()
    rows = tree.records | {b"/a": record.make(b"", tree.stat(b"/"), OPEN_ACL, owner)}
    with pytest.raises(DamageError, match="an owner is"):
        Tree.load(rows.items(), {}, 0, 0)
