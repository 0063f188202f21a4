from hypothesis import given, settings
from hypothesis import strategies as st

from tests.offline.backup.trees import loaded
from tests.trials import trials
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server, copy_tree
from zkstore.apache import conversion, txns
from zkstore.apache.digest_check import ApacheDigest
from zkstore.apache.translation import translate
from zkstore.apache.tree import ApacheTree
from zkstore.model import apply
from zkstore.model.tree import Tree
from zkstore.model.txns import CloseSessionTxn


def empty() -> ApacheTree:
    return copy_tree(Server(0).trees[0])


def ours(theirs: ApacheTree, zxid: int) -> Tree:
    return loaded(dict(conversion.records(copy_tree(theirs), lambda _: None)), conversion.sessions(theirs), zxid)


@settings(max_examples=trials(60))
@given(st.integers(0, 1 << 32), st.integers(0, 40), st.booleans())
def test_our_tree_stays_the_same_as_that_of_a_server_whose_txns_it_takes(
    seed: int, joined: int, lists_ephemerals: bool
) -> None:
    server = Server(seed, lists_ephemerals=lists_ephemerals)
    server.run(joined + 60)
    tree = ours(server.trees[joined], joined)
    digest = ApacheDigest(tree)
    assert digest.value == server.trees[joined].wrapped_digest
    for body, after in zip(server.bodies[joined:], server.trees[joined + 1 :], strict=True):
        zxid, _, _, txn, named, _ = translate(body)
        if isinstance(txn, CloseSessionTxn):
            txn = txn._replace(paths=tuple(tree.ephemerals.get(txn.session_id, {})))
        digest.before(txn)
        apply.apply(tree, zxid, txn)
        assert digest.after(txn) == after.wrapped_digest
        assert named in (after.wrapped_digest, None)
    last = ours(server.trees[-1], len(server.bodies))
    assert tree.records == last.records
    assert tree.sessions == last.sessions
    assert ApacheDigest(tree).value == digest.value


def follow(theirs: ApacheTree, bodies: list[bytes]) -> None:
    """Apply the txns to both trees, and compare them after each."""
    conversion.clean_up(theirs, 0)
    tree = ours(theirs, 0)
    digest = ApacheDigest(tree)
    for body in bodies:
        txns.apply(theirs, txns.header_of(body), body)
        zxid, _, _, txn, _, _ = translate(body)
        digest.before(txn)
        apply.apply(tree, zxid, txn)
        assert digest.after(txn) == theirs.wrapped_digest
        assert tree.records == ours(theirs, zxid).records


def test_a_queue_whose_counter_is_below_zero_goes_on_and_comes_to_zero() -> None:
    theirs = empty()
    theirs.load(b"/q", bytes(4) + formats.i64(-1) + formats.stat(1, cversion=-3))
    counters = (-2, -1, 0, 1)
    follow(
        theirs,
        [
            formats.body(zxid, formats.CREATE, formats.create(f"/q/{counter}", b"", formats.OPEN, counter))
            for zxid, counter in enumerate(counters, 2)
        ],
    )


def test_new_members_are_data_like_any_other_and_do_not_count() -> None:
    theirs = empty()
    members = formats.set_data("/zookeeper/config", b"server.1=a:1:2\nversion=1", -1)
    follow(theirs, [formats.body(1, formats.RECONFIG, members)])
    assert theirs.wrapped_digest == empty().wrapped_digest
