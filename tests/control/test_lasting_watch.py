"""A watch that goes on after a lost connection or session, with zkstore and with Apache."""

import math
from contextlib import asynccontextmanager, nullcontext

import pytest
import trio

from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S, until
from zkstore.client import connect, dial_tcp
from zkstore.control import lasting_watch
from zkstore.control.lasting_watch import LastingWatch
from zkstore.model.acl import ALL, OPEN_ACL, Acl
from zkstore.testing.servers import Server

PRIVATE = [Acl(ALL, "digest", "owner:aaaaaaaaaaaaaaaaaaaaaaaaaaa=")]


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path / "data") as server:
        yield server


@pytest.fixture(params=["mirror", "events"])
def has_mirror(request, monkeypatch):
    if request.param == "events":
        monkeypatch.setattr("zkstore.protocol.mirror.DETECTION_PATH", b"/zookeeper/./unknown")
    return request.param == "mirror"


class Watcher:
    """A running watch of /a, whose client connects only while `may_connect` is set."""

    def __init__(self):
        self.lines = []
        self.may_connect = trio.Event()
        self.may_connect.set()

    async def dial(self, *arguments):
        await self.may_connect.wait()
        return await dial_tcp(*arguments)

    def tell(self, report):
        kind = report.type.name.removeprefix("NODE_").lower() if report.type else "exists"
        data = f"={report.data.decode()}" if report.data and self.with_data else ""
        self.lines.append(f"{kind} {report.path}{data}{' (reread)' * report.is_reread}")

    async def take(self, count):
        await until(lambda: len(self.lines) >= count)
        lines = self.lines.copy()
        self.lines.clear()
        return lines

    async def mirror_has_ended(self):
        await until(lambda: not self.client._session.stream_receivers)  # A closed mirror's task ends a moment later.

    @asynccontextmanager
    async def away(self, cut):
        self.may_connect = trio.Event()
        await trio.to_thread.run_sync(cut, self.client.session_id)
        await until(lambda: not self.client.state.is_connected)
        yield
        self.may_connect.set()


@asynccontextmanager
async def watching(address, *, is_recursive, with_data=False, paths=("/a",)):
    watcher = Watcher()
    watcher.with_data = with_data
    with trio.fail_after(DEADLINE_S):
        async with connect(address) as writer, connect(address, dial=watcher.dial) as watcher.client:
            for path in paths:
                await writer.create(path, b"0")
            watch = watcher.watch = LastingWatch(
                watcher.client, "/a", watcher.tell, watcher.lines.append, is_recursive=is_recursive, with_data=with_data
            )
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch.run)
                await until(lambda: watch._has_begun)
                yield writer, watcher
                nursery.cancel_scope.cancel()


@pytest.mark.trio
@pytest.mark.parametrize("is_recursive", [False, True])
async def test_a_connected_watch_tells_the_same_as_a_persistent_watch(server, has_mirror, is_recursive):
    async with watching(server.address, is_recursive=is_recursive) as (writer, watcher):
        for _ in range(20):
            await writer.transaction().set("/a", b"1").create("/a/b").set("/a/b", b"1").delete("/a/b").commit()
        await writer.delete("/a")
        below = ["created /a/b", "data_changed /a/b", "deleted /a/b"] if is_recursive else ["children_changed /a"] * 2
        expected = ["data_changed /a", *below] * 20 + ["deleted /a"]
        assert await watcher.take(len(expected)) == expected


@pytest.mark.trio
@pytest.mark.parametrize("loss", ["disconnect", "expire"])
@pytest.mark.parametrize("is_recursive", [False, True])
async def test_values_from_the_time_without_a_connection_are_told(server, has_mirror, is_recursive, loss):
    async with watching(server.address, is_recursive=is_recursive, with_data=True) as (writer, watcher):
        assert await watcher.take(1) == ["exists /a=0"]
        async with watcher.away(getattr(server, loss)):
            await writer.set("/a", b"1")
            await writer.set("/a", b"2")
        expected = ["data_changed /a=1", "data_changed /a=2"] if has_mirror else ["data_changed /a=2 (reread)"]
        assert await watcher.take(len(expected)) == expected
        await writer.set("/a", b"3")
        assert await watcher.take(1) == ["data_changed /a=3"]


async def check_a_gap_in_a_subtree(address, cut):
    async with watching(address, is_recursive=True, paths=["/a", "/a/gone", "/a/new", "/a/same"]) as (writer, watcher):
        await writer.set("/a/same", b"1")
        assert await watcher.take(1) == ["data_changed /a/same"]
        await watcher.client.sync()
        async with watcher.away(cut):
            await writer.transaction().delete("/a/gone").delete("/a/new").create("/a/new").create("/a/new/x").commit()
        gap = ["deleted /a/new", "deleted /a/gone", "created /a/new", "created /a/new/x"]
        assert await watcher.take(4) == [f"{line} (reread)" for line in gap]


@pytest.mark.trio
@pytest.mark.parametrize("has_mirror", ["events"], indirect=True)
async def test_a_reread_tells_only_what_the_events_have_not(server, has_mirror):
    await check_a_gap_in_a_subtree(server.address, server.expire)


@pytest.mark.thorough
@pytest.mark.trio
async def test_a_restart_of_apache_leaves_no_gap(tmp_path):
    require_apache()
    apache = ApacheServer(tmp_path)
    apache.start()
    try:
        async with watching(apache.hosts, is_recursive=False, with_data=True) as (writer, watcher):
            assert await watcher.take(1) == ["exists /a=0"]
            async with watcher.away(lambda _: (apache.kill(), apache.start())):
                await writer.retry(writer.set, "/a", b"1")
                await writer.create("/a/b")
            assert await watcher.take(2) == ["data_changed /a=1 (reread)", "children_changed /a (reread)"]
    finally:
        apache.kill()


@pytest.mark.trio
async def test_a_watch_of_one_znode_copies_no_children_and_misses_none(server):
    async with watching(server.address, is_recursive=False) as (writer, watcher):
        await writer.create("/a/secret", acl=PRIVATE)
        assert await watcher.take(1) == ["children_changed /a"]
        await watcher.mirror_has_ended()
        async with watcher.away(server.disconnect):
            await writer.create("/a/b")
        assert await watcher.take(1) == ["children_changed /a (reread)"]


@pytest.mark.trio
@pytest.mark.parametrize("paths", [["/a"], ["/a", "/a/x", "/a/y", "/a/z"]], ids=["growing", "large"])
async def test_a_large_subtree_is_not_copied_and_its_gaps_are_told(server, has_mirror, monkeypatch, paths):
    monkeypatch.setattr(lasting_watch, "ZNODES_MAX", 3)
    async with watching(server.address, is_recursive=True, paths=paths) as (writer, watcher):
        for number in range(30):
            await writer.create(f"/a/{number}")
        assert await watcher.take(30) == [f"created /a/{number}" for number in range(30)]
        for cut in (server.disconnect, server.expire):
            async with watcher.away(cut):
                await writer.set("/a", b"1")
            (line,) = await watcher.take(1)
            assert line.startswith("changes may be missing")
        assert not watcher.client._session.stream_receivers


@pytest.mark.trio
async def test_a_readable_znode_below_an_unreadable_one_is_watched(server, has_mirror):
    async with connect(server.address) as client:
        await client.create("/a/b/c", makepath=True)
        await client.set_acl("/a/b", PRIVATE)
    async with watching(server.address, is_recursive=True, paths=[]) as (writer, watcher):
        assert await watcher.take(1) == ["you may not read /a/b, so changes at and below that may be missing"]
        await writer.set("/a/b/c", b"1")
        assert await watcher.take(1) == ["data_changed /a/b/c"]


@pytest.mark.trio
@pytest.mark.parametrize("with_data", [False, True])
@pytest.mark.parametrize("is_new", [False, True])
async def test_a_znode_that_is_closed_after_the_start_hides_nothing_below_it(server, is_new, with_data):
    paths = ["/a"] if is_new else ["/a", "/a/b"]
    async with watching(server.address, is_recursive=True, with_data=with_data, paths=paths) as (writer, watcher):
        await watcher.take(len(paths) * with_data)
        await writer.add_auth("digest", b"owner:secret")
        await (writer.create if is_new else writer.set_acl)("/a/b", acl=[Acl(ALL, "auth", "")])
        assert await watcher.take(1) == ["you may not read /a/b, so changes at and below that may be missing"]
        await watcher.mirror_has_ended()
        await writer.create("/a/b/c")
        assert await watcher.take(1) == ["created /a/b/c"]
        async with watcher.away(server.disconnect):
            await writer.set("/a", b"")
        assert (await watcher.take(2))[1:] == ["data_changed /a (reread)"]


@pytest.mark.trio
@pytest.mark.parametrize("closed", ["/a", "/a/b"])
@pytest.mark.parametrize("loss", [None, "disconnect", "expire"])
async def test_what_happens_right_after_a_znode_is_closed_is_told_once_and_in_order(server, closed, loss):
    async with watching(server.address, is_recursive=True, paths=["/a", "/a/x", "/a/b", "/a/b/c"]) as (writer, watcher):
        if loss:
            async with watcher.away(getattr(server, loss)):
                await writer.set("/a/x", b"1")
            assert await watcher.take(1) == ["data_changed /a/x"]
            await until(lambda: watcher.watch._events.has_all(watcher.client.connections, math.inf))
        await writer.add_auth("digest", b"owner:secret")
        await writer.set_acl(closed, [Acl(ALL, "auth", "")])
        await writer.delete("/a/b/c")
        for _ in range(50):
            await writer.transaction().create("/a/b/d").set("/a/x", b"1").delete("/a/b/d").commit()
        lines = await watcher.take(152)
        lines.remove(f"you may not read {closed}, so changes at and below that may be missing")
        assert lines == ["deleted /a/b/c", *["created /a/b/d", "data_changed /a/x", "deleted /a/b/d"] * 50]


@pytest.mark.trio
async def test_events_that_arrive_after_the_changes_of_the_mirror_are_not_told_again(server):
    async with watching(server.address, is_recursive=True) as (writer, watcher):
        paths = [f"/a/{number:0200}" for number in range(3000)]  # The events fill several reads of the socket.
        for verb in ("create", "delete"):
            transaction = writer.transaction()
            for path in paths:
                getattr(transaction, verb)(path)
            await transaction.commit()
        await writer.set("/a", b"1")
        expected = [f"{kind} {path}" for kind in ("created", "deleted") for path in paths] + ["data_changed /a"]
        assert await watcher.take(len(expected)) == expected


@pytest.mark.trio
@pytest.mark.parametrize("is_away", [False, True])
async def test_a_new_sibling_does_not_make_a_closed_znode_look_deleted(server, is_away):
    async with watching(server.address, is_recursive=True, paths=["/a", "/a/b", "/a/b/c"]) as (writer, watcher):
        async with watcher.away(server.disconnect) if is_away else nullcontext(), trio.open_nursery() as nursery:
            nursery.start_soon(writer.set_acl, "/a/b", PRIVATE)
            await trio.lowlevel.checkpoint()
            await writer.create("/a/new")
        lines = await watcher.take(2)
        await writer.set("/a", b"1")
        assert {line.removesuffix(" (reread)") for line in lines + await watcher.take(1)} == {
            "created /a/new",
            "data_changed /a",
            "you may not read /a/b, so changes at and below that may be missing",
        }


@pytest.mark.trio
async def test_a_znode_that_is_closed_and_opened_again_is_neither_deleted_nor_created(server):
    async with watching(server.address, is_recursive=True, paths=["/a", "/a/b", "/a/b/c"]) as (writer, watcher):
        await writer.add_auth("digest", b"owner:secret")
        await writer.set_acl("/a/b", [Acl(ALL, "auth", "")])
        await writer.set_acl("/a/b", OPEN_ACL)
        await writer.set("/a", b"1")
        await until(lambda: "data_changed /a" in watcher.lines)
        assert [line for line in watcher.lines if not line.startswith("you may not read")] == ["data_changed /a"]


@pytest.mark.trio
async def test_nothing_is_missed_below_a_closed_znode_that_lives_for_one_txn(server):
    async with watching(server.address, is_recursive=True) as (writer, watcher):
        await writer.add_auth("digest", b"owner:secret")
        transaction = writer.transaction().create("/a/b", acl=[Acl(ALL, "auth", "")]).create("/a/b/c")
        await transaction.delete("/a/b/c").delete("/a/b").commit()
        assert await watcher.take(2) == ["created /a/b/c", "deleted /a/b/c"]
        await writer.set("/a", b"1")
        assert await watcher.take(1) == ["data_changed /a"]


@pytest.mark.trio
async def test_a_value_that_is_written_together_with_a_closed_parent_is_told(server):
    async with watching(server.address, is_recursive=True, with_data=True) as (writer, watcher):
        assert await watcher.take(1) == ["exists /a=0"]
        await writer.add_auth("digest", b"owner:secret")
        await writer.transaction().create("/a/b", b"secret", acl=[Acl(ALL, "auth", "")]).create("/a/b/c", b"1").commit()
        warning = "you may not read /a/b, so changes at and below that may be missing"
        assert await watcher.take(2) == ["created /a/b/c=1", warning]


@pytest.mark.trio
async def test_a_znode_that_an_acl_hides_is_not_called_deleted(server, has_mirror):
    async with watching(server.address, is_recursive=True, paths=["/a", "/a/b", "/a/b/c"]) as (writer, watcher):
        async with watcher.away(server.disconnect):
            await writer.set_acl("/a/b", PRIVATE)
        assert await watcher.take(1) == ["you may not read /a/b, so changes at and below that may be missing"]
        await writer.set("/a", b"1")
        assert await watcher.take(1) == ["data_changed /a"]


async def check_short_lived_znodes(writer, watcher):
    for _ in range(20):
        await (
            writer.transaction()
            .create("/a/job", b"work")
            .create("/a/job/x")
            .delete("/a/job/x")
            .delete("/a/job")
            .commit()
        )
    await writer.transaction().create("/a/job", b"first").delete("/a/job").create("/a/job", b"second").commit()
    once = ["created /a/job", "created /a/job/x", "deleted /a/job/x", "deleted /a/job"]
    expected = [f"{line} (reread)" for line in [*once * 20, once[0], once[-1]]] + ["created /a/job=second"]
    assert await watcher.take(len(expected)) == expected


@pytest.mark.trio
async def test_short_lived_znodes_are_told_beside_an_unreadable_one(server, has_mirror):
    async with connect(server.address) as client:
        await client.create("/a")
        await client.create("/a/secret", acl=PRIVATE)
    async with watching(server.address, is_recursive=True, with_data=True, paths=[]) as (writer, watcher):
        await watcher.take(2)
        await check_short_lived_znodes(writer, watcher)


@pytest.mark.trio
async def test_a_short_lived_znode_below_a_short_lived_closed_one_is_told_with_data_too(server):
    async with watching(server.address, is_recursive=True, with_data=True) as (writer, watcher):
        await watcher.take(1)
        await writer.add_auth("digest", b"owner:secret")
        transaction = writer.transaction().create("/a/b", acl=[Acl(ALL, "auth", "")]).create("/a/b/c", b"1")
        await transaction.delete("/a/b/c").delete("/a/b").commit()
        assert await watcher.take(2) == ["created /a/b/c (reread)", "deleted /a/b/c"]


@pytest.mark.trio
@pytest.mark.parametrize("has_mirror", ["events"], indirect=True)
async def test_a_name_that_is_reused_quickly_gets_no_value_of_a_later_znode(server, has_mirror):
    async with watching(server.address, is_recursive=True, with_data=True) as (writer, watcher):
        await watcher.take(1)
        await writer.create("/a/job", b"0")
        for number in range(1, 100):
            await writer.transaction().delete("/a/job").create("/a/job", b"%d" % number).commit()
        lines = await watcher.take(199)
        assert {line.removesuffix(" (reread)") for line in lines[1::2]} == {"deleted /a/job"}
        for number, line in enumerate(lines[::2]):
            assert line in (f"created /a/job={number}", "created /a/job (reread)")
