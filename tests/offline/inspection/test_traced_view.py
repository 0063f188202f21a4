"""A traced view gives what the whole view gives, without building it, and notices the same damage."""

import gc
import random
import shutil
import weakref
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from typing import NoReturn

import msgpack
import pytest

from tests.offline.inspection.directories import EPOCH, START_MS, Made, states_of
from tests.offline.inspection.random_directories import PATHS, QUOTA, make_random
from tests.storage.histories import History, create, delete, flip_in_file, rewrite_segment, set_data
from tests.trials import trials
from zkstore.errors import DamageError, NoAuthError, NoNodeError, StorageError
from zkstore.history.access import HistoryAccess
from zkstore.history.files import HistoryFiles
from zkstore.model import record as records_
from zkstore.model.acl import SUPER, Identity
from zkstore.model.forget_requests import ForgetRequest
from zkstore.model.forgetting import ForgetTarget
from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.txns import CREATE_OVERFLOWING, Txn
from zkstore.offline.inspection import traced_view
from zkstore.offline.inspection.source import Source, open_source
from zkstore.offline.inspection.traced_view import TracedView
from zkstore.offline.inspection.tracer import ZnodeTracer
from zkstore.offline.inspection.view import View
from zkstore.protocol.history import HistoryRequest, Kind, selection
from zkstore.server.history.reader import HistoryQuery, HistoryReader
from zkstore.storage.forgetting import forget_offline
from zkstore.storage.store import Store

SEEDS = range(trials(16))


def refuse(*_: object) -> NoReturn:
    raise AssertionError("the whole tree was read")


def assert_same(traced: View | TracedView, whole: View, path: bytes, how: int) -> None:
    if how == 0:
        assert traced.get(path) == whole.get(path)
    elif how == 1:
        assert list(chain.from_iterable(traced.slices(path))) == list(whole.znodes(path))
    elif how == 2:
        assert list(traced.children(path)) == list(whole.children(path))
        assert list(traced.children(path, b"a")) == list(whole.children(path, b"a"))
    else:
        assert traced.get_many([ROOT, *PATHS]) == whole.get_many([ROOT, *PATHS])
    assert traced.zxid == whole.zxid


def compare(made: Made, seed: int, paths: list[bytes], view_at: Callable[[int], View] | None) -> None:
    """Compare both views at random zxids, also between epochs. A few zxids in a row share their tracer."""
    rng = random.Random(seed)
    for _ in range(8):
        with open_source(made.root) as source, open_source(made.root) as other:
            for zxid in rng.sample([*list(made.states)[1:], 2 * EPOCH, 3 * EPOCH - 5], 5):
                traced, whole = source.traced_view(zxid, None if is_image(other, zxid) else view_at), other.view(zxid)
                for path in rng.sample(paths, 3):
                    assert_same(traced, whole, path, rng.randrange(4))
            assert not source.damage


def is_image(source: Source, zxid: int) -> bool:
    return zxid in [image.zxid for image in (source.info.checkpoint, *source.info.snapshots) if image]


@pytest.mark.parametrize("seed", SEEDS)
def test_it_equals_the_whole_view_and_never_reads_a_whole_tree(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(View, "check", refuse)
    compare(make_random(tmp_path / "data", seed), seed, PATHS, refuse)


def test_a_closed_source_frees_what_it_has_traced_without_a_garbage_collection(tmp_path: Path) -> None:
    made = make_random(tmp_path / "data", 0)
    gc.disable()
    try:
        with open_source(made.root) as source:
            view = source.traced_view(made.end, refuse)
            view.get_many(PATHS)
            tracers = [weakref.ref(base.tracer) for base in view._bases()]
            del view
        assert tracers and not any(tracer() for tracer in tracers)
    finally:
        gc.enable()


@pytest.mark.parametrize("seed", SEEDS)
def test_it_equals_the_whole_view_with_quotas_and_the_servers_own_znodes(seed: int, tmp_path: Path) -> None:
    made = make_random(tmp_path / "data", seed, has_quota=True)
    compare(made, seed, [*PATHS, ROOT, CONFIG, b"/zookeeper", *QUOTA], None)


@pytest.mark.parametrize("seed", SEEDS)
def test_it_equals_the_whole_view_after_values_were_forgotten(seed: int, tmp_path: Path) -> None:
    made = make_random(tmp_path / "data", seed)
    assert forget_offline(made.root, None, ForgetRequest(ForgetTarget(b"/a", True), "a test", START_MS)).versions
    compare(made, seed, PATHS, None)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_tracer_with_little_memory_drops_old_changes_and_stays_right(seed: int, tmp_path: Path) -> None:
    made, rng, bytes_max = make_random(tmp_path / "data", seed), random.Random(seed), 24_000
    with open_source(made.root) as source:
        base = source.view(0)
        tracer = ZnodeTracer(lambda: base, source.segments, bytes_max)
        for zxid in [*rng.sample(list(made.states), 20), made.end]:
            tracer.trace([ROOT], zxid, opened=[ROOT], tops=[b"/a"])
            assert tracer.kept_bytes <= bytes_max
            state = made.states[zxid]
            for path in (ROOT, b"/a", *(path for path in PATHS if path.startswith(b"/a/"))):
                assert tracer.record(path, zxid) == state.get(path)
            names = sorted(path[1:] for path in state if path != ROOT and path.count(b"/") == 1)
            assert tracer.names(ROOT, zxid, lambda _: [b"zookeeper"]) == names
        assert not tracer.knows([ROOT], EPOCH + 1)


def answer(read: Callable[[], bytes | None]) -> bytes | str | None:
    try:
        return read()
    except DamageError:
        return "damaged"


@pytest.mark.parametrize("seed", SEEDS)
def test_it_gives_no_damaged_record_that_the_whole_view_would_have_noticed(seed: int, tmp_path: Path) -> None:
    made, rng = make_random(tmp_path / "data", seed, has_quota=seed % 4 == 3), random.Random(seed)
    with open_source(made.root) as source:
        (snapshot,) = source.info.snapshots
        assert source.info.checkpoint is not None
        zxids = [zxid for zxid in made.states if snapshot.zxid < zxid < source.info.checkpoint.zxid]
    noticed = 0
    for number, path in enumerate(path for path in PATHS if path in made.states[snapshot.zxid]):
        root = Path(shutil.copytree(made.root, tmp_path / str(number)))
        record = made.states[snapshot.zxid][path]
        (file,) = (root / "snapshots").rglob("data.mdb")
        content = file.read_bytes()
        # The creation time outlives every change. The data outlives a change of the ACL or of a child.
        at = 4 if records_.data_of(record) and rng.random() < 0.5 else records_.image_end(record) - 45
        file.write_bytes(content.replace(record, record[:at] + bytes([record[at] ^ 1]) + record[at + 1 :]))
        for zxid in rng.sample(zxids, 6):
            files, other = HistoryFiles(root, None), HistoryFiles(root, None)
            traced = answer(lambda: files.traced_view(zxid).get(path))  # noqa: B023
            whole = answer(lambda: other.view(zxid).get(path))  # noqa: B023
            assert traced in (whole, made.states[zxid].get(path))
            noticed += traced == "damaged"
            files.close()
            other.close()
    assert noticed


@pytest.mark.parametrize("seed", SEEDS)
def test_clients_see_by_it_exactly_what_the_access_rules_allow(seed: int, tmp_path: Path) -> None:
    made, rng = make_random(tmp_path / "data", seed), random.Random(seed)
    reader, live = HistoryReader(HistoryFiles(made.root, None), lambda: made.history.tree), made.history.tree.records
    for zxid in sorted(rng.sample(list(made.states), 20), reverse=True):
        state, path = made.states[zxid], rng.choice(PATHS)
        for identity in (SUPER, Identity("sasl", "bob"), Identity("ip", "127.0.0.1")):
            access = HistoryAccess((identity,))
            got, listed, (code, selected) = (
                reader.execute(HistoryQuery(HistoryRequest(kind, zxid, asked), access, made.end))
                for kind, asked in ((Kind.GET, path), (Kind.CHILDREN, path), (Kind.SLICE, selection([path])))
            )
            if identity != SUPER:
                assert code or "selected" not in msgpack.unpackb(selected, strict_map_key=False)
            try:
                record = access.visible_record(path, zxid, state.get(path), live.get(path))
            except (NoAuthError, NoNodeError) as error:
                assert got == listed == (error.code, msgpack.packb(path.decode()))
                continue
            image = record[: records_.image_end(record)]
            children = [each for each in sorted(state) if each.rpartition(b"/")[0] == path]
            names = [each[len(path) + 1 :] for each in children if access.may_list_child(zxid, live.get(each))]
            assert (got, listed) == ((0, msgpack.packb(image)), (0, msgpack.packb((image, names, False))))
    reader.close()


def written(root: Path, before: list[Txn], after: list[Txn]) -> Made:
    """Write a snapshot and a checkpoint between two lists of txns. Each later txn has a segment to itself."""
    history, store = History(), Store.open(root)
    store.recover()
    store.append([history.add(*before)])
    history.checkpoint(store)
    store.take_snapshot()
    store.append([history.add(txn) for txn in after])
    store.close()
    return Made(root, history, states_of(history))


def sets(path: bytes, count: int) -> list[Txn]:
    return [set_data(path, b"value %d" % version, version) for version in range(1, count + 1)]


def test_a_znode_that_is_missing_from_a_damaged_image_is_not_reported_as_absent(tmp_path: Path) -> None:
    made = written(tmp_path / "data", [create(b"/app"), create(b"/app/setting")], sets(b"/app/setting", 3))
    for file in (made.root / "tree").rglob("data.mdb"):
        flip_in_file(file, b"setting")
    reads: list[Callable[[View | TracedView], object]] = [
        lambda view: view.get(b"/app/setting"),
        lambda view: list(view.slices(b"/app")),
    ]
    for read in reads:
        files = HistoryFiles(made.root, None)
        with pytest.raises(DamageError):
            read(files.traced_view(made.end))
        files.close()


@pytest.mark.parametrize("replacement", [None, b"not a segment"], ids=["missing", "garbled"])
def test_a_damaged_segment_is_noticed_whatever_it_held(replacement: bytes | None, tmp_path: Path) -> None:
    made = written(tmp_path / "data", [create(b"/a"), create(b"/b")], sets(b"/b", 5))
    Store.open(made.root).close()
    rewrite_segment(made.root / "log", 3, replacement)
    with open_source(made.root) as source:
        view = source.traced_view(made.end - 1)
        assert view.get(b"/a") == made.states[made.end][b"/a"]
        assert view.zxid == EPOCH + 4
        assert source.damage


def test_a_zxid_whose_segment_is_missing_is_not_taken_for_one_between_epochs(tmp_path: Path) -> None:
    made = written(tmp_path / "data", [create(b"/a"), create(b"/b")], sets(b"/b", 5))
    Store.open(made.root).close()
    rewrite_segment(made.root / "log", 3, None)
    with open_source(made.root) as source:
        source.traced_view(EPOCH + 5).get(b"/b")
        assert source.damage


def test_the_whole_tree_at_a_zxid_between_epochs_is_built_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = make_random(tmp_path / "data", 0)
    files = HistoryFiles(made.root, None)
    view = files.traced_view(2 * EPOCH)
    assert view.get(CONFIG) == made.states[view.zxid][CONFIG]
    monkeypatch.setattr(Source, "view", refuse)
    assert view.get(b"/a") == made.states[view.zxid].get(b"/a")
    files.close()


def test_it_starts_from_a_snapshot_if_the_server_replaces_the_checkpoint(tmp_path: Path) -> None:
    made = written(tmp_path / "data", [create(b"/a"), create(b"/b")], sets(b"/a", 3))
    state = made.states[made.end]
    with open_source(made.root) as source:
        view = source.traced_view(made.end, refuse)
        assert view.get(b"/b") == state[b"/b"]
        store = Store.open(made.root)
        store.recover()
        for txn in sets(b"/b", 4):
            store.append([made.history.add(txn)])
            made.history.checkpoint(store)
        store.close()
        assert view.get_many([b"/a", b"/b"]) == {b"/a": state[b"/a"], b"/b": state[b"/b"]}


def test_only_the_parent_of_an_overflowing_counter_needs_the_whole_view(tmp_path: Path) -> None:
    overflowing = create(b"/queue/last")._replace(kind=CREATE_OVERFLOWING)
    made = written(tmp_path / "data", [create(b"/queue")], [overflowing, create(b"/b"), delete(b"/b")])
    with open_source(made.root) as source:
        view, state = source.traced_view(), made.states[made.end]
        assert isinstance(view, TracedView)
        assert view.select([b"/queue/last"]) == {b"/queue/last": state[b"/queue/last"]}
        assert view.select([b"/queue"]) is None
        assert view.get(b"/queue") == state[b"/queue"]


def test_a_large_subtree_and_a_long_series_of_znodes_come_from_the_whole_view(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(traced_view, "_TRACED_BYTES_MAX", 40_000)
    paths = [b"/many/%d" % number for number in range(50)]
    made = written(tmp_path / "data", [create(b"/many"), *map(create, paths)], sets(b"/many", 2))
    with open_source(made.root) as source:
        one_by_one, at_once = source.traced_view(), source.traced_view(made.end - 1)
        assert isinstance(one_by_one, TracedView)
        assert isinstance(at_once, TracedView)
        assert [one_by_one.select([path]) is None for path in paths[:7]] == [False] * 6 + [True]
        assert at_once.select([], [b"/many"]) is None
        assert len(list(at_once.children(b"/many"))) == 50


def test_a_server_that_has_no_memory_for_the_whole_tree_still_finds_one_znode(tmp_path: Path) -> None:
    def guard(what: str, advice: str) -> Callable[..., None]:
        def check_memory() -> None:
            raise StorageError(f"{what} does not fit", advice=advice)

        return check_memory

    made = written(tmp_path / "data", [create(b"/a")], sets(b"/a", 3))
    files = HistoryFiles(made.root, None, guard)
    with pytest.raises(StorageError, match=r"does not fit.*the server's data directory as SOURCE"):
        files.traced_view(made.end).slices(ROOT)
    assert files.traced_view(made.end).get(b"/a") == made.states[made.end][b"/a"]
    files.close()
