"""Checking that a received tree can be a later state of the local one."""

import pytest

from tests.offline.backup.trees import loaded
from tests.storage.histories import History, create, open_session
from tools.harness.fake_apache.server import Server, copy_tree
from zkstore.apache import conversion
from zkstore.apache.adapter import ForeignEnsembleError, ReceivedSnapshot
from zkstore.apache.same_ensemble import check_same_ensemble, has_user_znodes
from zkstore.model.tree import Tree


def ours(server: Server, zxid: int) -> Tree:
    records = dict(conversion.records(copy_tree(server.trees[zxid]), lambda _: None))
    return loaded(records, conversion.sessions(server.trees[zxid]), zxid)


@pytest.mark.parametrize("seed", [0, 2, 3, 4])
def test_each_later_state_of_the_same_ensemble_is_taken(seed: int) -> None:
    server = Server(seed)
    server.run(60)
    here = ours(server, 40)
    for zxid in range(40, 61):
        check_same_ensemble(here, ReceivedSnapshot(server.trees[zxid], zxid))


def test_a_tree_in_which_nothing_is_left_of_ours_is_refused() -> None:
    server = Server(1)
    server.run(60)
    with pytest.raises(ForeignEnsembleError, match="none of the znodes"):
        check_same_ensemble(ours(server, 40), ReceivedSnapshot(server.trees[60], 60))


def test_another_ensembles_tree_is_refused() -> None:
    server, other = Server(1), Server(2)
    server.run(40)
    other.run(90)
    with pytest.raises(ForeignEnsembleError):
        check_same_ensemble(ours(server, 40), ReceivedSnapshot(other.trees[90], 90))


@pytest.mark.parametrize("is_known", [False, True])
def test_an_older_state_is_refused_whoever_sends_it(is_known: bool) -> None:
    server = Server(1)
    server.run(40)
    with pytest.raises(ForeignEnsembleError, match="behind this server's 0x28"):
        check_same_ensemble(ours(server, 40), ReceivedSnapshot(server.trees[39], 39), is_known=is_known)


def test_a_server_that_has_nothing_yet_takes_any() -> None:
    server = Server(1)
    server.run(40)
    check_same_ensemble(Tree.new(), ReceivedSnapshot(server.trees[40], 40))


@pytest.mark.parametrize(("path", "is_users"), [(b"/zookeeper-operator", True), (b"/zookeeper/other", False)])
def test_only_the_subtree_of_zookeeper_counts_as_built_in(path: bytes, is_users: bool) -> None:
    history = History()
    history.add(open_session(), create(path, b""))
    assert has_user_znodes(history.tree) is is_users
