"""The writes that undo a txn, or all changes since a point in time."""

from collections.abc import Iterator

import pytest

from tests.offline.inspection.directories import EPOCH, Made, make
from zkstore.errors import StorageError
from zkstore.history import undo
from zkstore.model import record as records_
from zkstore.model.txns import CloseSessionTxn, MultiTxn, paths_of
from zkstore.offline.inspection.source import open_source


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("undo") / "data")


def test_undoing_a_txn_restores_the_previous_state_of_its_znodes(made: Made) -> None:
    with open_source(made.root) as source:
        for zxid, txn in [*source.txns()][::9]:
            paths = [path for path in paths_of(txn) if not path.startswith(b"/zookeeper")]
            if not paths or isinstance(txn, CloseSessionTxn):
                continue
            found = undo.of_txn(source, zxid)
            changed = {path: (made.states[zxid].get(path), made.states[zxid - 1].get(path)) for path in paths}
            owners = [
                record is not None and records_.stat_of(record).ephemeral_owner
                for pair in changed.values()
                for record in pair
            ]
            if not any(owners):
                assert {each.path: (each.current, each.wanted) for each in found.plan.changes} == changed
            assert found.back_to_zxid == zxid - 1


def test_a_multi_is_undone_as_a_whole(made: Made) -> None:
    with open_source(made.root) as source:
        zxid = next(zxid for zxid, txn in source.txns() if isinstance(txn, MultiTxn))
        found = undo.of_txn(source, zxid)
    assert [(each.path, each.wanted is None) for each in found.plan.changes] == [(b"/app/a", False), (b"/new", True)]


def test_a_subtree_is_restored_to_a_point_in_time_without_its_ephemerals(made: Made) -> None:
    with open_source(made.root) as source:
        found = undo.since(source, b"/app", EPOCH + 6)
    plan = found.plan
    assert plan.ephemerals == 1
    paths = {each.path for each in plan.written}
    assert {b"/app/a", b"/app/null", b"/app/big"} <= paths
    assert all(path.startswith(b"/app/") for path in paths)
    assert b"/app/eph" not in paths


@pytest.mark.parametrize(
    ("zxid", "words"), [(EPOCH + 1, "is a txn of kind createSession"), (0x900000001, "the log holds 0x1 to 0x2000000")]
)
def test_what_cannot_be_undone_is_reported(made: Made, zxid: int, words: str) -> None:
    with open_source(made.root) as source, pytest.raises(StorageError, match=words):
        undo.of_txn(source, zxid)


def test_without_a_log_the_error_says_where_to_find_one(made: Made) -> None:
    snapshot = next((made.root / "snapshots").iterdir())
    with open_source(snapshot) as source, pytest.raises(StorageError, match=r"there is no log here.*--history"):
        undo.of_txn(source, EPOCH + 1)


def test_a_subtree_that_never_existed_is_reported(made: Made) -> None:
    with open_source(made.root) as source, pytest.raises(StorageError, match="there is no /nowhere, neither at"):
        undo.since(source, b"/nowhere", EPOCH + 6)


def test_the_search_for_an_unfinished_run_fetches_only_a_few_large_values() -> None:
    fetched = []

    class LargeValues:
        def slices(self, below: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
            for number in range(600):
                fetched.append(number)
                yield [(b"%s/%d" % (below, number), bytes(50_000))]

    assert len(list(undo._first_znodes(LargeValues(), b"/solr"))) == len(fetched) == 6
