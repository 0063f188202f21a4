"""A partial tree finds a few past znodes without rebuilding the full tree, and must agree with the full tree."""

import random
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.web.in_process import LiveWebUi, live_web_ui
from zkstore.client import Acl, Client, connect
from zkstore.errors import RequestError, StorageError
from zkstore.history.files import HistoryFiles
from zkstore.history.partial_tree import ChildCreationIndex, PartialTree, base_zxid_for
from zkstore.history.tree_at import TreeAt
from zkstore.history.trees import TreeHistory, TreeInFiles, TreeInMemory
from zkstore.model import record as records
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.tracer import ZnodeTracer
from zkstore.offline.inspection.view import View
from zkstore.protocol.segment import Segment

pytestmark = pytest.mark.trio

KEPT_BYTES = 1 << 20
NAMES = ("a", "b", "c")
PATHS = ["/" + "/".join(names) for names in [(one,) for one in NAMES] + [(one, two) for one in NAMES for two in NAMES]]


async def change(client: Client, rng: random.Random) -> None:
    """Make one random write, which may be refused."""
    path = rng.choice(PATHS)
    match rng.randrange(6):
        case 0 | 1:
            await client.create(path, b"new", ephemeral="/" in path[1:] and rng.random() < 0.3)
        case 2:
            await client.set(path, rng.randbytes(3))
        case 3:
            await client.delete(path)
        case 4:
            await client.set_acl(path, (Acl(rng.randrange(16, 32), "world", "anyone"),))
        case _:
            await client.transaction().create(path).create(f"{path}/a", b"below").set(path, b"twice").commit()


async def fill(directory: Path, rounds: int = 25) -> None:
    """Write a few hundred changes in sessions that end, then continue with a second server from the checkpoint."""
    rng = random.Random(7)
    for _ in range(2):
        async with live_web_ui(directory) as live:
            for _ in range(4):
                async with connect(f"127.0.0.1:{live.port}") as client:
                    for _ in range(rounds):
                        try:
                            await change(client, rng)
                        except RequestError:
                            continue


def full_tree(files: HistoryFiles, zxid: int) -> TreeAt:
    return TreeInFiles(files.view(zxid), {}, is_now=False)


@pytest.mark.thorough
@pytest.mark.parametrize("children_max", [0, 1000])
async def test_a_partial_tree_agrees_with_the_full_tree(
    children_max: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(8)
    await fill(tmp_path / "data")
    trees, files = TreeHistory(tmp_path / "data", None, None), HistoryFiles(tmp_path / "data", None)
    growth, trails = ChildCreationIndex(children_max), {}
    try:
        found = 0
        zxids = list(range(1, trees.end_zxid, 3))
        rng.shuffle(zxids)
        for zxid in zxids:
            base_zxid = base_zxid_for(trees.source().info, zxid)
            trail = trails.setdefault(
                base_zxid, ZnodeTracer(partial(files.view, base_zxid), files.segments, KEPT_BYTES)
            )
            only_base = {base_zxid: full_tree(files, base_zxid)}.__getitem__
            whole, quick = full_tree(files, zxid), PartialTree(zxid, trees.current, only_base, growth, trail)
            for path in rng.sample([b"/", *map(str.encode, PATHS)], 6):
                if rng.random() < 0.5:
                    assert quick.get(path) == whole.get(path), (zxid, path)
                assert quick.names(path) == whole.names(path), (zxid, path)
                assert quick.get(path) == whole.get(path), (zxid, path)
                found += whole.get(path) is not None
        assert found > 50
    finally:
        files.close()
        trees.close()


async def test_past_quota_stats_are_not_the_current_ones(tmp_path: Path) -> None:
    stats = "/zookeeper/quota/app/zookeeper_stats"
    async with live_web_ui(tmp_path / "data") as live, connect(f"127.0.0.1:{live.port}") as client:
        for path in ("/app", "/zookeeper/quota/app", "/zookeeper/quota/app/zookeeper_limits"):
            await client.create(path, b"count=10,bytes=-1")
        await client.create(stats, b"count=1,bytes=0")
        counted, stat = await client.get(stats)
        await client.create("/app/one")
        assert (await client.get(stats))[0] != counted
    trees = TreeHistory(tmp_path / "data", None, None)
    try:
        then, path = trees.partial_at(f"{stat.czxid:#x}"), stats.encode()
        assert records.data_of(then.get(path)) == counted
        assert then.names(b"/zookeeper/quota/app") == [b"zookeeper_limits", b"zookeeper_stats"]
        assert then.names(b"/app") == []
    finally:
        trees.close()


async def with_two_children(live: LiveWebUi) -> str:
    """Return the point in time at which /app has the children `one` and `two`. `three` is created later."""
    for path in ("/app", "/app/one", "/app/two"):
        await live.client.create(path)
    then = f"{live.web_ui.app.trees.end_zxid:#x}"
    await live.client.create("/app/three")
    return then


async def test_znodes_that_have_only_gained_children_are_found_without_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        then, trees = await with_two_children(live), live.web_ui.app.trees
        paths = [b"/", b"/app", b"/app/one"]
        whole = trees.at(then).get_many(paths)
        monkeypatch.setattr(ZnodeTracer, "trace", lambda *_, **__: pytest.fail("the log was scanned"))
        assert trees.partial_at(then).get_many(paths) == whole
        assert trees.partial_at(then).names(b"/app") == [b"one", b"two"]


async def test_a_znode_deleted_during_a_query_stays_in_the_past_tree(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        then, trees = await with_two_children(live), live.web_ui.app.trees
        assert records.stat_of(trees.partial_at(then).get(b"/app")).num_children == 2
        await live.client.delete("/app/one")
        assert trees.partial_at(then).names(b"/app") == [b"one", b"two"]


async def test_children_deleted_while_they_are_counted_are_still_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        then, trees = await with_two_children(live), live.web_ui.app.trees
        children = TreeInMemory.children
        monkeypatch.setattr(TreeInMemory, "children", lambda tree, path: list(children(tree, path))[1:])
        assert trees.partial_at(then).get(b"/app") == trees.at(then).get(b"/app")


async def test_a_trail_begins_anew_after_the_log_could_not_be_read(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        trees, files = live.web_ui.app.trees, HistoryFiles(tmp_path / "data", None)
        await live.client.create("/app", b"old")
        then = trees.end_zxid
        await live.client.delete("/app")
        await live.client.create("/app", b"new")
        is_readable = iter([True, False, True, True])

        def segments(after_zxid: int, end_zxid: int) -> Iterator[Segment]:
            if not next(is_readable):
                raise StorageError("not now")
            return files.segments(after_zxid, end_zxid)

        trail = ZnodeTracer(lambda: files.view(0), segments, KEPT_BYTES)
        trail.trace([b"/app"], then)
        with pytest.raises(StorageError, match="not now"):
            trail.trace([b"/app"], trees.end_zxid)
        trail.trace([], trees.end_zxid)
        trail.trace([b"/app"], trees.end_zxid)
        assert trail.record(b"/app", then) == files.view(then).get(b"/app")
        files.close()


async def test_the_full_tree_is_used_if_history_was_purged_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data", checkpoint_txns=10, history_bytes_max=0) as live:
        trees, files = live.web_ui.app.trees, HistoryFiles(tmp_path / "data", None)
        dropped = files.view(trees.end_zxid)
        while trees.first_zxid <= dropped.zxid:
            await live.client.set("/", b"")
        then = await with_two_children(live)
        await live.client.delete("/app/one")

        def unreadable() -> View:
            raise StorageError("it is not kept any more")

        whole, kept = files.view(int(then, 16)), files.view(trees.first_zxid)
        for number, base in enumerate((unreadable, lambda: dropped, lambda: kept)):
            if number == 2:  # The end of the history is purged while the log is read.
                monkeypatch.setattr(Source, "segments", lambda *_: ())
            trail = ZnodeTracer(base, files.segments, KEPT_BYTES)
            quick = PartialTree(whole.zxid, trees.current, partial(full_tree, files), ChildCreationIndex(0), trail)
            assert quick.names(b"/app") == [b"one", b"two"]
            assert quick.get(b"/") == whole.get(b"/")
        files.close()
