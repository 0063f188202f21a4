"""Filtering txns by path or session gives the same result as examining each txn."""

from pathlib import Path

import pytest

from tests.offline.inspection.directories import EPOCH, OTHER_SESSION, Made, make
from tests.storage.histories import SESSION, History, create
from zkstore.model.txns import RECONFIG, RECORDS, ReconfigTxn, paths_of
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.txn_listing import TXN_TYPE_NAMES, fields_of, list_txns
from zkstore.storage.store import Store


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("listing") / "data")


def ignored(count: int) -> None:
    assert count > 0


@pytest.mark.parametrize("path", [b"/", b"/app", b"/app/a", b"/many/005", b"/new", b"/app/other", b"/zookeeper/config"])
def test_a_path_matches_txns_that_change_it_or_its_descendants(made: Made, path: bytes) -> None:
    prefix = path.rstrip(b"/") + b"/"
    with open_source(made.root) as source:
        expected = [
            (zxid, txn)
            for zxid, txn in source.txns()
            if any(each == path or each.startswith(prefix) for each in paths_of(txn))
        ]
        assert list(list_txns(source, 0, made.end, path=path, progress=ignored)) == expected
        assert (path == b"/zookeeper/config") is not bool(expected)


def test_a_reconfiguration_matches_all_ancestors_of_the_config_znode(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    change = ReconfigTxn(RECONFIG, SESSION, 1, 0, b"server.1=zk1:2888:3888:participant")
    store.append([history.add(create(b"/app")), history.add(change)])
    store.close()
    with open_source(tmp_path) as source:
        for path, count in ((b"/", 2), (b"/zookeeper", 1), (b"/zookeeper/config", 1), (b"/zoo", 0), (b"/app", 1)):
            assert len(list(list_txns(source, 0, EPOCH + 2, path=path, progress=ignored))) == count


@pytest.mark.parametrize("session_id", [SESSION, OTHER_SESSION, 12345])
def test_a_sessions_txns(made: Made, session_id: int) -> None:
    with open_source(made.root) as source:
        found = list(list_txns(source, 0, made.end, session_id=session_id, progress=ignored))
        assert found == [(zxid, txn) for zxid, txn in source.txns() if txn.session_id == session_id]
        assert bool(found) is (session_id != 12345)
        both = list(list_txns(source, EPOCH, made.end, path=b"/app", session_id=session_id, progress=ignored))
        assert set(both) <= set(found)


def test_every_kind_of_txn_has_a_name_and_fields(made: Made) -> None:
    assert TXN_TYPE_NAMES.keys() == RECORDS.keys()
    with open_source(made.root) as source:
        for _, txn in source.txns():
            assert fields_of(txn)
