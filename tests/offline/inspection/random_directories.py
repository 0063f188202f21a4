"""Builds a data directory from a seed: random txns of every kind on a few paths, in segments whose digests lag."""

import random
from pathlib import Path

from tests.offline.inspection.directories import START_MS, Made, states_of
from tests.storage.histories import History
from zkstore.model import record as records_
from zkstore.model import txns
from zkstore.model.apply import apply_segment
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.tree import Tree
from zkstore.protocol import segment as segments_
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.store import Store

# "a-" sorts between "a" and its children, and "ab" begins with "a".
TOPS = [b"/a", b"/a-", b"/ab"]
CHILDREN = [top + name for top in TOPS for name in (b"/a", b"/ab", b"/" + b"l" * 600)]
PATHS = [*TOPS, *CHILDREN, *(child + b"/a" for child in CHILDREN[:2])]
QUOTA = [b"/zookeeper/quota/a", b"/zookeeper/quota/a/zookeeper_limits", b"/zookeeper/quota/a/zookeeper_stats"]
ACLS = [((31, "world", "anyone"),), ((1, "world", "anyone"),), ((31, "sasl", "bob"),), ((17, "digest", "u:p"),)]
SEGMENTS = 90


class _Writer:
    """Makes txns that fit its tree."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._tree = Tree.new()
        self._session_id = 0

    def txn(self) -> txns.Txn:
        rng, tree = self._rng, self._tree
        dice = rng.random()
        if not tree.sessions or dice < 0.05:
            self._session_id += 1
            txn: txns.Txn = txns.CreateSessionTxn(txns.CREATE_SESSION, self._session_id, 0, 1, 4000, rng.randbytes(16))
            return self.applied(txn)
        head = (rng.choice(list(tree.sessions)), 1, START_MS + tree.zxid)
        if dice < 0.1:
            paths = tuple(tree.ephemerals.get(head[0], ()))
            return self.applied(txns.CloseSessionTxn(txns.CLOSE_SESSION, *head, paths))
        if dice < 0.13:
            return self.applied(txns.ErrorTxn(txns.ERROR, *head, -101))
        if dice < 0.3:
            return txns.MultiTxn(txns.MULTI, *head, tuple(self._change(head) for _ in range(rng.randint(1, 6))))
        return self._change(head)

    def applied(self, txn: txns.Txn) -> txns.Txn:
        apply_segment(self._tree, self._tree.zxid + 1, [txn])
        return txn

    def _change(self, head: tuple[int, int, int]) -> txns.Change:
        rng, records = self._rng, self._tree.records
        while True:
            path = rng.choice([ROOT, *PATHS])
            data = rng.choice([None, b"", b"%d" % rng.getrandbits(64), b"%d" % rng.getrandbits(400)])
            dice = rng.random()
            change: txns.Change
            if path not in records:
                if parent_of(path) not in records or self._tree.stat(parent_of(path)).ephemeral_owner:
                    continue
                owner = rng.choice([0, 0, head[0], records_.CONTAINER_OWNER, records_.ttl_owner(5000)])
                change = txns.CreateTxn(txns.CREATE, *head, path, data, rng.choice([None, *ACLS[1:]]), owner)
            elif dice < 0.2:
                change = txns.SetAclTxn(txns.SET_ACL, *head, path, rng.choice(ACLS), self._tree.stat(path).aversion + 1)
            elif dice < 0.75 or path == ROOT or self._tree.stat(path).num_children:
                change = txns.SetDataTxn(txns.SET_DATA, *head, path, data, self._tree.stat(path).version + 1)
            else:
                change = txns.DeleteTxn(txns.DELETE, *head, path)
            self.applied(change)
            return change


def make_random(root: Path, seed: int, *, has_quota: bool = False) -> Made:
    """Write three epochs, with a snapshot after the first third, and a checkpoint after the second."""
    rng, history, store = random.Random(seed), History(), Store.open(root)
    writer, tree = _Writer(rng), history.tree
    digests = [(0, tree.digest)]  # The first one is the newest that the leader knows to be committed.
    store.recover()
    for number in range(SEGMENTS):
        batch = [writer.txn() for _ in range(rng.choice((1, 1, 2, 5)))]
        if has_quota and number == 10:
            batch += [writer.applied(txns.CreateTxn(txns.CREATE, 0, 0, 1, path, b"", None, 0)) for path in QUOTA]
        del digests[: rng.randrange(len(digests))]
        segment = segments_.encode(
            batch,
            prev_zxid=tree.zxid,
            first_zxid=max(tree.zxid, (1 + number // 37) << 32) + 1,
            digest_zxid=digests[0][0],
            digest=digests[0][1],
            prev_crc=history.segments[-1].crc if number else 0,
        )
        apply_segment(tree, segment.first_zxid, batch)
        history.segments.append(segment)
        digests.append((tree.zxid, tree.digest))
        store.append([segment])
        if number in (SEGMENTS // 3, 2 * SEGMENTS // 3):
            history.checkpoint(store)
        if number == SEGMENTS // 3:
            store.take_snapshot()
    store.close(ShutdownMarker(tree.zxid, tree.digest, START_MS + 60_000))
    return Made(root, history, states_of(history))
