"""ClickHouse Keeper's writes, alone and in a multi."""

import struct

import pytest

from tests.replica.client import Client
from tests.replica.keeper.frames import (
    ANY_STAT,
    BAD_ARGUMENTS,
    BAD_VERSION,
    CREATED,
    DELETED,
    END,
    NO_AUTH,
    NO_NODE,
    NODE_EXISTS,
    NOT_EMPTY,
    Request,
    ask,
    call,
    check_not_exists,
    check_stat,
    create,
    create_if_not_exists,
    failed,
    make,
    multi,
    packed,
    remove,
    remove_recursive,
    result,
    set_data,
    text,
    try_remove,
)
from tests.replica.world import World
from zkstore import limits
from zkstore.model.acl import ALL as ALL_RIGHTS
from zkstore.model.acl import CREATE, DELETE, READ
from zkstore.model.stat import Stat
from zkstore.model.txns import CreateTxn, DeleteTxn, MultiTxn
from zkstore.protocol import segment


def deny(client: Client, path: bytes, permission: int) -> None:
    assert client.set_acl(path, ((ALL_RIGHTS & ~permission, "world", "anyone"),)).code == 0


def test_check_not_exists_fails_only_for_a_znode_with_that_version(client: Client) -> None:
    make(client, b"/a", b"/secret")
    deny(client, b"/secret", READ)
    assert ask(client, check_not_exists(b"/none/none")) == b""
    assert ask(client, check_not_exists(b"/a", 1)) == b""
    assert ask(client, check_not_exists(b"/a", 0)) == ask(client, check_not_exists(b"/a")) == NODE_EXISTS
    assert ask(client, check_not_exists(b"/secret", 1)) == NO_AUTH
    assert ask(client, check_not_exists(b"a")) == BAD_ARGUMENTS


def test_an_insert_is_guarded_by_check_not_exists(client: Client) -> None:
    insert = multi(check_not_exists(b"/block"), create(b"/part"), create(b"/block"))
    assert ask(client, insert) == result(501) + result(1, text(b"/part")) + result(1, text(b"/block")) + END
    assert ask(client, insert) == failed(NODE_EXISTS, -2, -2)
    assert ask(client, multi(create(b"/new"), check_not_exists(b"/new"))) == failed(0, NODE_EXISTS)
    assert client.exists(b"/new").code == NO_NODE


def test_create_if_not_exists_creates_once(client: Client) -> None:
    client.exists(b"/a", watch=True)
    assert ask(client, create_if_not_exists(b"/a", b"first", flags=1)) == text(b"/a")
    assert client.events() == [(CREATED, b"/a")]
    before = client.get_data(b"/a", watch=True)
    assert (before.data, before.stat.ephemeral_owner) == (b"first", client.session_id)
    assert ask(client, create_if_not_exists(b"/a", b"second")) == text(b"/a")
    assert ask(client, create_if_not_exists(b"/")) == text(b"/")
    assert (client.get_data(b"/a").body, client.events()) == (before.body, [])


@pytest.mark.parametrize("checks_acl_early", [False, True])
def test_create_if_not_exists_passes_existing_ancestors_below_a_closed_root(checks_acl_early: bool) -> None:
    client = World(checks_acl_early=checks_acl_early).client()
    make(client, b"/clickhouse")
    deny(client, b"/", CREATE)
    top = create_if_not_exists(b"/clickhouse")
    assert ask(client, top) == text(b"/clickhouse")
    assert call(client, multi(top, create_if_not_exists(b"/clickhouse/sessions"))).codes == [0, 0]
    assert ask(client, multi(remove_recursive(b"/clickhouse"), top)) == failed(0, NO_AUTH)


def test_create_if_not_exists_fails_as_in_keeper(client: Client) -> None:
    make(client, b"/shut")
    deny(client, b"/shut", CREATE)
    client.create(b"/ephemeral", flags=1)
    assert ask(client, create_if_not_exists(b"/none/a")) == NO_NODE
    assert ask(client, create_if_not_exists(b"/shut/b")) == NO_AUTH
    assert ask(client, create_if_not_exists(b"/ephemeral/a")) == -108
    for flags in range(2, 8):
        assert ask(client, create_if_not_exists(b"/a", flags=flags)) == BAD_ARGUMENTS
        assert ask(client, multi(create_if_not_exists(b"/shut", flags=flags))) == failed(BAD_ARGUMENTS)


def test_try_remove_deletes_only_what_a_delete_would(client: Client) -> None:
    make(client, b"/a", b"/a/b", b"/shut")
    deny(client, b"/shut", DELETE)
    client.exists(b"/a/b", watch=True)
    for request in (try_remove(b"/none"), try_remove(b"/none/b"), try_remove(b"/a"), try_remove(b"/a/b", 1)):
        assert ask(client, request) == b""
    assert client.events() == []
    assert ask(client, try_remove(b"/a/b", 0)) == b""
    assert client.events() == [(DELETED, b"/a/b")]
    assert ask(client, try_remove(b"/shut/none")) == NO_AUTH
    assert ask(client, try_remove(b"/zookeeper")) == BAD_ARGUMENTS


def test_remove_recursive_deletes_a_subtree_in_one_txn_with_an_event_for_each_znode(client: Client) -> None:
    make(client, b"/a", b"/a/b", b"/a/b/c", b"/ab")
    client.create(b"/a/mine", flags=1)
    client.add_watch(b"/a", 1)
    before = client.exists(b"/").zxid
    reply = call(client, remove_recursive(b"/a", 4))
    assert reply[1:] == (before + 1, 0, b"")
    assert client.events() == [(DELETED, path) for path in (b"/a/b/c", b"/a/mine", b"/a/b", b"/a")]
    assert (client.get_children(b"/").children, client.get_ephemerals().children) == ([b"ab", b"zookeeper"], [])
    assert ask(client, remove_recursive(b"/a", 0)) == ask(client, remove_recursive(b"/a/b")) == b""


def test_a_remove_recursive_that_fails_deletes_nothing(client: Client) -> None:
    make(client, b"/a", b"/a/b", b"/a/b/c", b"/a/d")
    assert ask(client, remove_recursive(b"/a", 3)) == ask(client, remove_recursive(b"/a/d", 0)) == NOT_EMPTY
    assert ask(client, remove_recursive(b"/")) == ask(client, remove_recursive(b"/zookeeper")) == BAD_ARGUMENTS
    for path, permission in ((b"/", DELETE), (b"/a/b", DELETE), (b"/a/b/c", DELETE), (b"/a/b", READ)):
        deny(client, path, permission)
        assert ask(client, remove_recursive(b"/a")) == NO_AUTH
        deny(client, path, 0)
    assert client.get_all_children_number(b"/a").number == 3


def test_the_paths_that_one_request_removes_must_fit_into_a_txn() -> None:
    client = World().client()
    name = b"x" * (limits.REMOVE_RECURSIVE_BYTES_MAX // 5)
    for top in (b"/a", b"/b"):
        make(client, top, *(b"%s/%d%s" % (top, number, name) for number in range(3)))
    assert ask(client, multi(remove_recursive(b"/a"), remove_recursive(b"/b"))) == failed(0, NOT_EMPTY)
    assert ask(client, remove_recursive(b"/a")) == b""
    make(client, *(b"/b/%d%s" % (number, name) for number in (3, 4)))
    assert ask(client, remove_recursive(b"/b")) == NOT_EMPTY


def test_remove_recursive_sees_the_writes_in_flight(client: Client) -> None:
    make(client, b"/a", b"/a/old", b"/a/gone", b"/a/again")
    for request in (create(b"/a/new"), create(b"/a/new/x"), remove(b"/a/gone"), remove(b"/a/again")):
        client.request(*request)
    for request in (create(b"/a/again"), remove_recursive(b"/a", 4), remove_recursive(b"/a", 5), create(b"/a/late")):
        client.request(*request)
    client.world.run_disk()
    assert [reply.code for reply in client.replies()] == [0, 0, 0, 0, 0, NOT_EMPTY, 0, NO_NODE]
    again = [create(b"/a"), create(b"/a/b"), remove_recursive(b"/a")]
    assert call(client, multi(*again, *again[:2], create(b"/a/c"), again[2])).codes == [0] * 7
    assert client.get_children(b"/").children == [b"zookeeper"]


def test_each_part_of_a_multi_gets_its_own_result_however_many_changes_the_others_make(client: Client) -> None:
    make(client, b"/p", b"/tree", b"/tree/a", b"/tree/b")
    parts = (
        *(try_remove(b"/p", 7), create_if_not_exists(b"/p", b"no"), remove(b"/p"), create(b"/p", b"yes", opcode=15)),
        *(remove_recursive(b"/tree"), remove_recursive(b"/tree"), create_if_not_exists(b"/q")),
        *(check_stat(b"/q", ANY_STAT), set_data(b"/q", b"set")),
    )
    body = ask(client, multi(*parts))
    created, changed = packed(client.stat(b"/p")), packed(client.stat(b"/q"))
    assert body == b"".join(
        [
            *(result(505), result(502, text(b"/p")), result(2), result(15, text(b"/p") + created)),
            *(result(503), result(503), result(502, text(b"/q")), result(504), result(5, changed), END),
        ]
    )
    assert client.get_data(b"/p").data == b"yes"


def test_a_multi_that_fails_takes_back_its_conditional_parts(client: Client) -> None:
    make(client, b"/a", b"/a/b")
    parts = remove_recursive(b"/a"), create_if_not_exists(b"/a", flags=1), remove(b"/none"), try_remove(b"/a")
    assert ask(client, multi(*parts)) == failed(0, 0, NO_NODE, -2)
    assert ask(client, check_stat(b"/a", client.stat(b"/a"))) == b""
    assert client.close().code == 0
    assert b"/a/b" in client.world.tree.records


def test_check_stat_compares_each_field_that_is_given(client: Client) -> None:
    make(client, b"/a", b"/a/b", b"/secret")
    deny(client, b"/secret", READ)
    stat = client.set_data(b"/a", b"abc").stat
    assert ask(client, check_stat(b"/a", stat, 1)) == ask(client, check_stat(b"/a", ANY_STAT)) == b""
    for name, value in stat._asdict().items():
        assert ask(client, check_stat(b"/a", ANY_STAT._replace(**{name: value + 1}))) == BAD_VERSION, name
    assert ask(client, check_stat(b"/a", stat, 0)) == BAD_VERSION
    assert ask(client, check_stat(b"/none", ANY_STAT)) == NO_NODE
    assert ask(client, check_stat(b"/secret", ANY_STAT)) == NO_AUTH


@pytest.mark.parametrize(
    "writes",
    [
        [set_data(b"/a", b"longer")],
        [create(b"/a/c")],
        [remove(b"/a/b")],
        [remove_recursive(b"/a"), create(b"/a", b"new", flags=1)],
        [remove_recursive(b"/a"), create(b"/a", opcode=19, flags=4), create(b"/a/b"), set_data(b"/a", b"x")],
    ],
)
def test_check_stat_sees_the_writes_in_flight(writes: list[Request]) -> None:
    def run(check: Stat) -> tuple[int, Stat]:
        world = World()
        client = world.client()
        make(client, b"/a", b"/a/b")
        for request in (*writes, check_stat(b"/a", check)):
            world.replica.time_ms += 1
            client.request(*request)
        world.run_disk()
        return client.replies()[-1].code, client.stat(b"/a")

    _, stat = run(ANY_STAT)
    assert run(stat) == (0, stat)


def test_writes_become_zookeepers_txns_and_one_that_changes_nothing_is_no_error() -> None:
    world = World()
    client = world.client()
    requests = [create_if_not_exists(b"/a")] * 2 + [try_remove(b"/a")] * 2 + [check_not_exists(b"/a")]
    xids = [client.request(*request) for request in requests] + [client.send.exists(b"/a")]
    world.run_disk()
    assert [(reply.xid, reply.code) for reply in client.replies()] == list(zip(xids, [0] * 5 + [NO_NODE], strict=True))
    txns = segment.txns(world.segments[-1])
    assert [type(txn) for txn in txns] == [CreateTxn, MultiTxn, DeleteTxn, MultiTxn, MultiTxn]
    assert not any(txn.changes for txn in txns if isinstance(txn, MultiTxn))


def test_creates_return_their_stat_as_announced(client: Client) -> None:
    assert ask(client, create(b"/a", opcode=15)) == text(b"/a") + packed(client.stat(b"/a"))
    for ttl_ms, path in ((0, b"/never"), (60_000, b"/ttl")):
        response = ask(client, Request(21, create(path, flags=5).body + struct.pack(">q", ttl_ms)))
        assert response == (text(path) + packed(client.stat(path)) if ttl_ms else BAD_ARGUMENTS)
    assert ask(client, create(b"/a", opcode=15)) == NODE_EXISTS


def test_a_hard_quota_stops_create_if_not_exists_only_if_it_would_create() -> None:
    client = World(enforce_quota=True).client()
    make(client, b"/q", b"/zookeeper/quota/q")
    client.create(b"/zookeeper/quota/q/zookeeper_limits", b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2")
    client.create(b"/zookeeper/quota/q/zookeeper_stats")
    assert [call(client, create_if_not_exists(path)).code for path in (b"/q/a", b"/q/a", b"/q/b")] == [0, 0, -125]
    assert ask(client, remove_recursive(b"/q/a")) == b""
    assert ask(client, create_if_not_exists(b"/q/b")) == text(b"/q/b")


@pytest.mark.parametrize(
    "request_", [create_if_not_exists(b"/a", flags=1), multi(create_if_not_exists(b"/a", flags=1))]
)
def test_an_ephemeral_create_if_not_exists_upgrades_a_local_session(request_: Request) -> None:
    client = World(local_sessions=True, local_sessions_upgrading=True).client()
    call(client, request_)
    assert client.stat(b"/a").ephemeral_owner == client.session_id
    assert client.session_id in client.world.tree.sessions


def test_the_eager_acl_check_refuses_them_without_a_txn() -> None:
    world = World(checks_acl_early=True)
    client = world.client()
    deny(client, b"/", CREATE | DELETE)
    zxid = world.tree.zxid
    assert {ask(client, each(b"/a")) for each in (create_if_not_exists, try_remove, remove_recursive)} == {NO_AUTH}
    assert world.tree.zxid == zxid
