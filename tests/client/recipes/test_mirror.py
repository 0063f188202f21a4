"""Mirrors of real servers, fed by zkstore's stream, by persistent watches or by one-shot watches."""

import shutil
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

import anyio
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import CHANGED, CREATED, DELETED, Dialler, read_tree, run, take
from tests.interop.processes import run_zkstore
from tests.trials import trials
from tests.waiting import DEADLINE_S, until
from zkstore.client import OPEN_ACL, Acl, ChangeKind, Client, Watch, Znode, connect
from zkstore.client.recipes import mirror as mirror_
from zkstore.client.recipes import mirror_copy, mirror_sources
from zkstore.client.watch_table import PathWatch
from zkstore.errors import MirrorOverflowError, NoAuthError, RequestError, SessionLostError
from zkstore.history import mirror_replay
from zkstore.model.acl import ALL
from zkstore.protocol.mirror import ALL_LEVELS
from zkstore.replica import mirror_entries, mirrors
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server

# ruff: noqa: F811

PATHS = st.sampled_from(["/m", "/m/a", "/m/b", "/m/a/x", "/m/a/y"])
DATA = st.sampled_from([None, b"", b"one"])
STEPS = st.one_of(
    st.tuples(st.just("create"), PATHS, DATA),
    st.tuples(st.just("set"), PATHS, DATA),
    st.tuples(st.just("delete"), PATHS),
    st.tuples(st.just("set_acl"), PATHS, st.sampled_from([OPEN_ACL, CLOSED])),
    st.tuples(st.sampled_from(["cut", "cut", "sync"])),
)


def difference(before: dict[str, Znode], after: dict[str, Znode]) -> list[tuple[ChangeKind, str, Znode]]:
    gone = [(DELETED, path, before[path]) for path in sorted(before.keys() - after.keys(), reverse=True)]
    made = sorted(after.keys() - before.keys(), key=lambda path: after[path].stat.czxid)
    changed = [path for path in before.keys() & after.keys() if before[path].stat.mzxid != after[path].stat.mzxid]
    return gone + [(CREATED, path, after[path]) for path in made] + [(CHANGED, path, after[path]) for path in changed]


@settings(max_examples=trials(12), suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(steps=st.lists(STEPS, min_size=10, max_size=20))
@pytest.mark.parametrize("depth", [0, 1, ALL_LEVELS])
def test_a_copy_equals_the_tree_and_its_changes_equal_the_log(
    address: str, kind: str, depth: int, steps: list[Any]
) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, dialler):
            for path in ("/m", "/m/a", "/m/a/x"):
                await writer.create(path)
            async with reader.mirror("/m")._down_to(depth) as mirror:
                changes, tree = mirror.changes(), await read_tree(writer, "/m", depth)
                logged, is_away, may_have_gap = difference({}, tree), False, False
                for verb, *arguments in [*steps, ("sync",)]:
                    if verb == "cut":
                        await dialler.cut()
                        is_away = True
                    elif verb == "sync":
                        dialler.mend()
                        await mirror.sync()
                        is_away = False
                        assert mirror == tree
                    else:
                        with suppress(RequestError):
                            await getattr(writer, verb)(*arguments)
                        may_have_gap |= is_away and verb == "set_acl"
                        tree, before = await read_tree(writer, "/m", depth), tree
                        logged += difference(before, tree)
            told = [change async for change in changes]
        state: dict[str, tuple[int, int]] = {}
        for change in told:
            assert (change.path in state) == (change.kind is not CREATED)
            version = change.znode.stat.czxid, change.znode.stat.mzxid
            assert change.kind is not CHANGED or version > state[change.path]
            state[change.path] = version
            if change.kind is DELETED:
                del state[change.path]
        assert state == {path: (stat.czxid, stat.mzxid) for path, (_, stat) in tree.items()}
        assert [change.zxid for change in told] == sorted(change.zxid for change in told)
        assert mirror.is_exact == (kind == "stream") or may_have_gap
        if mirror.is_exact:
            assert [change[:3] for change in told] == logged

    run(main)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_readers_get_what_is_there_and_then_each_change(address: str, backend: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.mirror("/") as mirror:
            early = mirror.changes()
            await writer.create("/a", b"1")
            assert await take(early, 2) == [(CREATED, "/", b""), (CREATED, "/a", b"1")]
            late = mirror.changes()
            multi = writer.transaction()
            multi.delete("/a")
            multi.create("/a", b"1")
            await multi.commit()
            anew = [await anext(early), await anext(early)]
            assert [(each.kind, each.is_last) for each in anew] == [(DELETED, False), (CREATED, True)]
            assert [(await anext(late)).is_initial for _ in range(4)] == [True, True, False, False]
            await mirror.sync()
            assert mirror.is_of_one_moment
            assert not mirror.is_behind
        assert mirror.is_behind
        assert [change async for change in early] == []

    run(main, backend)


def test_the_path_need_not_exist_and_a_watch_of_it_does_no_harm(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.mirror("/a/b") as mirror:
            changes, watch = mirror.changes(), Watch()
            assert mirror == {}
            await reader.exists("/a/b", watch=watch)
            await writer.ensure_path("/a/b")
            await watch.receive()
            assert await take(changes, 1) == [(CREATED, "/a/b", b"")]
            await writer.create("/a/b/c", b"below")
            assert await take(changes, 1) == [(CREATED, "/a/b/c", b"below")]

    run(main)


@pytest.mark.parametrize("kind", ["persistent"], indirect=True)
@pytest.mark.parametrize(("changing", "passes"), [(1, 4), (110, 1)])
def test_watches_retry_for_a_consistent_view_only_while_few_znodes_change(
    address: str, changing: int, passes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths, read_due, done = [f"/{number}" for number in range(changing)], mirror_sources._WatchSource._read_due, count()

    async def main() -> None:
        async def read_and_be_overtaken(source: Any, *, checks_all: bool) -> None:
            await read_due(source, checks_all=checks_all)
            multi = reader.transaction()
            for path in paths:
                multi.set(path, b"")
            await multi.commit()
            source._note_read(PathWatch.DATA, b"/", 0)
            next(done)

        async with clients(address) as (writer, reader, _):
            multi = writer.transaction()
            for path in paths:
                multi.create(path)
            await multi.commit()
            monkeypatch.setattr(mirror_sources._WatchSource, "_read_due", read_and_be_overtaken)
            async with reader.mirror("/") as mirror:
                assert (next(done), len(mirror), mirror.is_of_one_moment) == (passes, changing + 1, False)

    run(main)


@pytest.mark.parametrize("kind", ["persistent"], indirect=True)
@pytest.mark.parametrize("is_reader_early", [True, False])
def test_half_a_multi_is_neither_last_nor_a_snapshot(
    address: str, is_reader_early: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_due = mirror_sources._WatchSource._read_due
    monkeypatch.setattr(mirror_sources, "_PASSES_MAX", 1)

    async def main() -> None:
        may_go_on, passes = anyio.Event(), count()

        async def read_one_half_first(source: Any, *, checks_all: bool) -> None:
            if next(passes):
                await may_go_on.wait()
                await read_due(source, checks_all=checks_all)
            else:
                await reader.sync("/")  # Both events have arrived by now.
                late = source._due.pop("/b")
                await read_due(source, checks_all=False)
                source._due["/b"], source._consistent_zxid = late, None

        async with clients(address) as (writer, reader, _):
            await writer.transaction().create("/a", b"0").create("/b", b"0").commit()
            async with reader.mirror("/") as mirror:
                changes = mirror.changes()
                monkeypatch.setattr(mirror_sources._WatchSource, "_read_due", read_one_half_first)
                await writer.transaction().set("/a", b"1").set("/b", b"1").commit()
                await until(lambda: not mirror.is_of_one_moment)
                changes = changes if is_reader_early else mirror.changes()
                may_go_on.set()
                snapshot = await anext(mirror.snapshots())
                assert [znode.data for znode in snapshot.znodes.values()] == [b"", b"1", b"1"]
        copy, consistent = {}, []
        async for change in changes:
            copy[change.path] = change.znode.data
            if change.is_last:
                consistent.append(copy["/a"] + copy["/b"])
        assert consistent == ([b"00", b"11"] if is_reader_early else [b"11"])

    run(main)


@pytest.mark.parametrize("kind", ["persistent"], indirect=True)
def test_a_view_that_proves_consistent_without_another_change_still_gets_a_last_one(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.mirror("/") as mirror:
            mirror._updater.is_of_one_moment = False
            changes = mirror.changes()
            await writer.set_acl("/", OPEN_ACL)
            await mirror.sync()
            assert (await anext(changes)).is_last

    run(main)


def test_snapshots_skip_to_the_newest_state_and_end_with_the_mirror(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.mirror("/m") as mirror:
            snapshots = mirror.snapshots()
            missing = await anext(snapshots)
            assert (missing.znodes, missing.is_complete) == ({}, True)
            await writer.create("/m", b"1")
            await writer.set("/m", b"2")
            await mirror.sync()
            assert await anext(snapshots) == (await read_tree(writer, "/m"), mirror.zxid)
            await writer.create("/elsewhere")
            await mirror.sync()
            await writer.set("/m", b"3")
            assert (await anext(snapshots)).znodes["/m"].data == b"3"
        assert [each async for each in snapshots] == []

    run(main)


def test_a_setting_and_a_group_copy_only_their_own_levels(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/m/a/before", makepath=True)
            await writer.create("/m/a/closed", acl=CLOSED)
            async with reader.setting("/m", bytes) as setting, reader.group("/m") as group:
                await writer.create("/m/a/after")
                await writer.create("/m/member", b"idle", ephemeral=True)
                await setting.set(b"new")
                await group.sync()
                assert (setting.value, dict(group)) == (b"new", {"member": b"idle"})
                assert setting._mirror == await read_tree(writer, "/m", depth=0)
                assert group._mirror == await read_tree(writer, "/m", depth=1)
                assert await group._mirror.unreadable() == []

    run(main)


@pytest.mark.parametrize("kind", ["stream"], indirect=True)
def test_a_complete_copy_is_searched_again_only_once_it_may_omit_a_znode(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.mirror("/") as mirror:
            assert await mirror.unreadable() == []
            await writer.transaction().create("/a").create("/b").set("/a", b"1").delete("/b").commit()
            await mirror.sync()
            with patch.object(mirror_copy, "Counter", side_effect=AssertionError("it has searched")):
                assert await mirror.unreadable() == []
            await writer.create("/closed", acl=CLOSED)
            await mirror.sync()
            assert await mirror.unreadable() == await mirror.unreadable() == ["/closed"]
            await writer.delete("/closed")
            await mirror.sync()
            assert await mirror.unreadable() == []
            await writer.set_acl("/a", CLOSED)
            await mirror.sync()
            assert await mirror.unreadable() == ["/a"]

    run(main)


def test_an_unreadable_path_is_refused_as_a_read_is(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/m", acl=CLOSED)
            with pytest.raises(NoAuthError, match="/m"):
                await reader.mirror("/m").__aenter__()

    run(main)


@pytest.mark.parametrize("kind", ["stream", "persistent"], indirect=True)
def test_a_cancelled_mirror_leaves_nothing_at_the_server(shared: Server, kind: str) -> None:
    def left() -> int:
        return shared.run(lambda service: len(service.replica.mirrors.streams) + service.replica.watches.watch_count)

    async def main() -> None:
        async with clients(shared.address) as (_, reader, _):
            with anyio.CancelScope() as scope:
                async with reader.mirror("/"):
                    assert left() == 1
                    scope.cancel()
                    await anyio.sleep_forever()
            await until(lambda: not left())

    run(main, "asyncio")


def test_a_login_reveals_znodes_without_a_gap(shared: Server) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            await writer.add_auth("digest", b"ann:secret")
            await writer.create("/own", b"0", acl=(Acl(ALL, "auth", ""),))
            await mirror.sync()
            assert list(mirror) == ["/"]
            changes = mirror.changes()
            await reader.add_auth("digest", b"ann:secret")
            await mirror.sync()
            await dialler.cut()
            await writer.set("/own", b"1")
            await writer.delete("/own")
            dialler.mend()
            assert (await take(changes, 4))[1:] == [
                (CREATED, "/own", b"0"),
                (CHANGED, "/own", b"1"),
                (DELETED, "/own", b"1"),
            ]
            assert mirror.is_exact

    run(main)


@pytest.mark.parametrize("reason", ["closed since", "wrong ticket"])
def test_a_resume_shows_no_history_that_the_client_may_not_see(shared: Server, reason: str) -> None:
    async def main() -> None:
        async with clients(shared.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await dialler.cut()
            await writer.create("/a", b"secret")
            if reason == "closed since":
                await writer.set_acl("/a", CLOSED)
            else:
                await writer.delete("/a")
                await until(lambda: mirror.is_behind)
                mirror._copy.ticket = bytes(16)
            await writer.create("/b")
            dialler.mend()
            assert await take(changes, 2) == [(CREATED, "/", b""), (CREATED, "/b", b"")]
            assert not mirror.is_exact

    run(main)


@pytest.mark.parametrize("ticket", ["given", "worked out", "worked out, nothing gone"])
def test_a_ticket_made_from_a_slice_shows_no_more_than_history(ticket: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        mirror_replay, "_PIECE_BYTES", 0
    )  # The first piece shows nothing that is gone, and brings a ticket.

    async def main() -> None:
        async with clients(server.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await mirror.sync()
            (piece,) = [each async for each in reader.history.slices(mirror.zxid)]
            viewpoint = server.run(lambda service: next(iter(*service.replica.mirrors.streams.values())).viewpoint)
            half = mirror_entries.ticket(viewpoint, piece.zxid, piece.crc or 0)
            assert mirror._copy.ticket.startswith(half), "a slice has the log's CRC"
            await dialler.cut()
            await until(lambda: mirror.is_behind)
            if ticket != "given":
                mirror._copy.ticket = half * 2
            await writer.set("/", b"first")
            await writer.create("/a", b"secret")
            await (writer.set("/a", b"later") if "nothing gone" in ticket else writer.delete("/a"))
            dialler.mend()
            await mirror.sync()
        told = [change.znode.data async for change in changes]
        assert (b"secret" in told, mirror.is_exact) == (ticket != "worked out",) * 2

    with Server(history_enabled=True) as server:
        run(main)


def test_a_resume_goes_by_the_acls_that_znodes_had_before_they_were_deleted(zk_server: Server) -> None:
    async def main() -> None:
        async with clients(zk_server.address) as (writer, reader, dialler):
            for path in ("/closed early", "/made anew"):
                await writer.create(path, acl=CLOSED)
            await writer.create("/open")
            zk_server.restart()  # It writes a checkpoint.
            await until(lambda: writer.connections > 1)
            await writer.delete("/made anew")
            await writer.create("/made anew")
            await writer.create("/closed late", acl=CLOSED)
            async with reader.mirror("/") as mirror:
                await mirror.sync()
                changes = mirror.changes()
                await dialler.cut()
                for path in ("/closed early", "/closed late", "/made anew", "/open"):
                    await writer.set(path, b"last")
                    await writer.delete(path)
                dialler.mend()
                await mirror.sync()
                assert mirror == await read_tree(writer, "/")
            told = [(each.kind, each.path) async for each in changes if not each.is_initial]
            assert told == [(kind, path) for path in ("/made anew", "/open") for kind in (CHANGED, DELETED)]

    run(main)


@pytest.mark.thorough
def test_a_resume_shows_no_forgotten_value(tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(server.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await dialler.cut()
            await writer.create("/a", b"a password")
            await writer.set("/a", b"now")
            server.stop()
            forgetting = run_zkstore("forget", writer._chroot.prefix + "/a", "--data-dir", str(tmp_path))
            assert forgetting.returncode == 0, forgetting.stderr
            server.start()
            dialler.mend()
            assert (await take(changes, 2))[1] == (CREATED, "/a", b"now")
            assert not mirror.is_exact

    with Server(tmp_path) as server:
        run(main)


@pytest.mark.thorough
def test_a_mirror_that_was_away_for_longer_than_the_log_reaches_compares_and_says_so() -> None:
    async def main() -> None:
        async with clients(server.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            await writer.create("/gone")
            await mirror.sync()
            changes = mirror.changes()
            await dialler.cut()
            await writer.delete("/gone")
            while server.run(lambda service: service.forget_worker._store.log.start.zxid) <= mirror.zxid:
                await write_much(writer, 10)
            dialler.mend()
            await mirror.sync()
            assert mirror == await read_tree(writer, "/")
        told = [(each.kind, each.path, each.is_exact) async for each in changes if not each.is_initial]
        assert told == [(DELETED, "/gone", False), (CHANGED, "/", False)]

    with Server(checkpoint_txns=10, history_bytes_max=1) as server:
        run(main)


async def write_much(writer: Client, how_many: int) -> None:
    for _ in range(how_many):
        await writer.set("/", bytes(50_000))


def test_a_slow_reader_holds_the_stream_back_and_misses_nothing(
    shared: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror_, "HOLD_BYTES", 100_000)
    monkeypatch.setattr(mirrors, "QUEUED_BYTES_MAX", 100_000)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await write_much(writer, 60)
            await until(lambda: mirror.is_behind)
            assert mirror["/"].stat.version < 15
            assert [(await anext(changes)).znode.stat.version for _ in range(61)] == list(range(61))
            await write_much(writer, 20)
            del changes
            await until(lambda: mirror["/"].stat.version == 80)

    run(main)


def test_new_connections_bring_nothing_to_a_mirror_that_is_held_back(
    shared: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror_, "HOLD_BYTES", 100_000)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await write_much(writer, 20)
            await until(lambda: mirror.is_behind)
            await dialler.cut()
            dialler.mend()
            await until(lambda: getattr(mirror._updater._source, "connection", 0) > 1)
            await reader.sync("/")
            assert not shared.run(lambda service: service.replica.mirrors.streams)
            assert [(await anext(changes)).znode.stat.version for _ in range(21)] == list(range(21))

    run(main)


def test_a_reader_that_sync_leaves_too_far_behind_gets_an_error(
    shared: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror_, "HOLD_BYTES", 100_000)
    monkeypatch.setattr(mirror_, "UNREAD_BYTES_MAX", 500_000)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _), reader.mirror("/") as mirror:
            changes = mirror.changes()
            await write_much(writer, 20)
            await mirror.sync()
            with pytest.raises(MirrorOverflowError, match=r"call changes\(\) again"):
                await take(changes, 21)

    run(main)


def test_a_mirror_outlives_its_session_and_its_server_and_ends_with_its_client(zk_server: Server) -> None:
    async def main() -> None:
        async with clients(zk_server.address) as (writer, reader, dialler), reader.mirror("/") as mirror:
            changes, session_id = mirror.changes(), reader.session_id
            await dialler.cut()
            await writer.create("/a", b"1")
            await writer.delete("/a")
            zk_server.expire(session_id)
            zk_server.restart()
            dialler.mend()
            assert (await take(changes, 3))[1:] == [(CREATED, "/a", b"1"), (DELETED, "/a", b"1")]
            assert reader.session_id != session_id
            await reader.close()
            with pytest.raises(SessionLostError):
                await anext(changes)

    run(main)


def test_a_copy_of_another_history_is_read_anew(zk_server: Server, tmp_path: Path) -> None:
    async def main() -> None:
        async with clients(zk_server.address) as (_, reader, dialler):
            zk_server.stop()
            shutil.copytree(zk_server.data_dir, tmp_path / "older")
            zk_server.start()
            async with reader.mirror("/") as mirror:
                await mirror.sync()
                await reader.create("/undone")
                await dialler.cut()
                zk_server.stop()
                shutil.rmtree(zk_server.data_dir)
                shutil.copytree(tmp_path / "older", zk_server.data_dir)
                zk_server.start()
                async with connect(zk_server.address) as other:
                    for _ in range(5):
                        await other.create("/other", sequential=True)
                assert "/undone" in mirror
                dialler.mend()
                await mirror.sync()
                assert (list(mirror), mirror.is_exact) == (["/"], False)

    run(main)


@pytest.mark.thorough
def test_a_mirror_at_an_observer_resumes_after_the_observer_has_crashed(tmp_path: Path) -> None:
    ports = iter(free_ports(4))
    roles = {1: "participant", 2: "observer"}
    lines = [f"server.{one}=127.0.0.1:{next(ports)}:{next(ports)}:{role}" for one, role in roles.items()]
    lines += ["initLimit=25", "syncLimit=10", "tickTime=200"]

    async def main() -> None:
        dialler = Dialler()
        with anyio.fail_after(DEADLINE_S):
            async with (
                connect(voter.address) as writer,
                connect(observer.address, dial=dialler.dial) as reader,
                reader.mirror("/a") as mirror,
            ):
                changes = mirror.changes()
                await writer.create("/a", b"1")
                assert await take(changes, 1) == [(CREATED, "/a", b"1")]
                await dialler.cut()
                observer.crash()
                await writer.set("/a", b"2")
                await writer.delete("/a")
                observer.start()
                dialler.mend()
                assert await take(changes, 2) == [(CHANGED, "/a", b"2"), (DELETED, "/a", b"2")]

    with (
        Server(tmp_path / "1", server_id=1, lines=lines) as voter,
        Server(tmp_path / "2", server_id=2, lines=lines) as observer,
    ):
        assert observer.mode == "observer"
        run(main)


@pytest.mark.heavy
def test_a_mirror_resumes_at_any_server_of_an_ensemble(zk_ensemble: Ensemble) -> None:
    async def main() -> None:
        leader, followers = zk_ensemble.leader(), zk_ensemble.followers()
        dialler = Dialler()
        with anyio.fail_after(DEADLINE_S):
            async with (
                connect(leader.address) as writer,
                connect(",".join(each.address for each in followers), dial=dialler.dial) as reader,
                reader.mirror("/m") as mirror,
            ):
                changes = mirror.changes()
                await writer.create("/m")
                (first,) = (each for each in followers if each.address == str(reader.server))
                await dialler.cut()
                first.crash()
                for number in range(50):
                    await writer.set("/m", b"%d" % number)
                dialler.mend()
                assert [(await anext(changes)).znode.stat.version for _ in range(51)] == list(range(51))

    run(main)
