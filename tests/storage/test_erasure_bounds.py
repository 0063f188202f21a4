"""`forget` erases a value from before the log too, and refuses where it could not keep the log's end as it is."""

from pathlib import Path

import pytest

from tests.storage.histories import History, create, send, set_data
from tests.storage.sample_stores import add_snapshot, running
from tests.storage.secret_search import SECRET, holding
from zkstore.errors import StorageError
from zkstore.model.forget_requests import ForgetRequest
from zkstore.model.forgetting import ForgetTarget, SupersededVersions
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.forgetting import forget, forget_offline
from zkstore.storage.rechaining import Rechainer, collect_versions
from zkstore.storage.segment_chain import SegmentEnd
from zkstore.storage.store import Store

PATH = b"/password"
REQUEST = ForgetRequest(ForgetTarget(PATH, with_subtree=False), "a test", 1_700_000_000_000)


def test_a_value_from_just_before_the_log_leaves_neither_its_bytes_nor_a_digest(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        store.append([created := history.add(create(PATH, SECRET))])
        add_snapshot(store, history)
        store.append([history.add(set_data(PATH, b"clean", 1))])
        revealing = {segment.digest for segment in history.segments[1:]}
        add_snapshot(store, history)
        store.log.drop_before(created.last_zxid, 9)
        assert forget(store, REQUEST).versions == 1
        assert revealing.isdisjoint(segment.digest for segment in store.log.read(created.last_zxid))
    assert holding(tmp_path, SECRET) == []


def test_a_digest_of_the_erased_value_after_the_joint_fails_the_erasure() -> None:
    history = History()
    created, replaced = history.add(create(PATH, SECRET)), history.add(set_data(PATH, b"clean", 1))
    versions = collect_versions(SupersededVersions(REQUEST.wanted, replaced.last_zxid), history.segments)
    rechain = Rechainer(versions, joint=SegmentEnd(created.last_zxid, created.crc))
    assert rechain(created).crc == created.crc
    with pytest.raises(StorageError, match="digests still cover"):
        rechain(replaced)


def test_nothing_is_erased_until_a_checkpoint_covers_the_joint(tmp_path: Path) -> None:
    history = History()
    with running(tmp_path) as store:
        store.append([history.add(create(PATH, SECRET)), history.add(set_data(PATH, b"clean", 1))])
        request = REQUEST._replace(zxid=history.tree.zxid)
        with pytest.raises(StorageError, match="no checkpoint"):
            forget(store, request)
        history.checkpoint(store)
        assert forget(store, request) is None
        store.append(history.fill(1))
        assert forget(store, request) is None
        assert list(store.log.read(0)) == history.segments
        history.checkpoint(store)
        assert forget(store, request).versions == 1


def test_an_empty_directory_has_nothing_to_forget(tmp_path: Path) -> None:
    with pytest.raises(StorageError, match="nothing in this data directory"):
        forget_offline(tmp_path, None, REQUEST)


@pytest.mark.parametrize("was_clean", [False, True])
def test_a_member_still_knows_how_it_has_stopped(tmp_path: Path, was_clean: bool) -> None:
    history, store = History(), Store.open(tmp_path)
    store.log.set_ensemble_id(bytes(16))
    store.append(history.fill(3))
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1) if was_clean else None)
    forget_offline(tmp_path, None, REQUEST)
    with running(tmp_path) as store:
        assert store.was_stopped_cleanly == was_clean


def test_a_path_that_was_never_there_changes_no_txn_and_is_in_no_copy(tmp_path: Path) -> None:
    history = History()
    (tmp_path / "former-1").mkdir()
    (tmp_path / "former-1" / "data.mdb").write_bytes(b"/another/path")
    with running(tmp_path) as store:
        store.log.drop_before(add_snapshot(store, history).zxid, 9)
        add_snapshot(store, history)
        done = forget(store, REQUEST)
        assert (done.versions, done.was_there, done.is_hidden, done.copies) == (0, False, True, [])
        assert list(store.log.read(store.log.start.zxid)) == history.segments[1:]


def test_a_tree_that_came_without_history_has_no_old_versions(tmp_path: Path) -> None:
    leader = History()
    leader.add(create(PATH, SECRET))
    with running(tmp_path) as store:
        send(leader, incoming := store.begin_incoming())
        store.install(incoming)
        store.append(leader.fill(1))
        assert forget(store, REQUEST).versions == 0
