"""A fake Apache server, which generates random txns and fuzzy snapshots of them."""

import random
from collections.abc import Iterator
from copy import copy
from typing import Final

from tools.harness.fake_apache import formats
from zkstore.apache import txns
from zkstore.apache.tree import ApacheTree, RawStat, split

NAMES: Final = ("a", "b", "c")
ACLS: Final = (formats.OPEN, ((1, "world", "anyone"),), ((31, "digest", "u:h"), (1, "ip", "10.0.0.1")))
SESSIONS: Final = (0x0100000000000001, 0x0100000000000002, 0x7F00000000000003)


class Server:
    """A txn log, and the exact tree after each txn.

    Attributes:
        epoch: the epoch of the next txns. In epoch 0, a txn's zxid is the index of its tree in `trees`.
        trees: the initial tree, and then the tree after each txn.
        bodies: the log entries, oldest first.
    """

    def __init__(self, seed: int, *, digests: bool = True, lists_ephemerals: bool = True) -> None:
        self._random = random.Random(seed)
        self._digests = digests
        self._lists_ephemerals = lists_ephemerals
        self.epoch = 0
        tree = ApacheTree()
        for path in (b"", b"/zookeeper", b"/zookeeper/quota"):
            tree.load(path, bytes(4) + b"\xff" * 8 + bytes(60))
        self.trees = [tree]
        self.bodies: list[bytes] = []

    @property
    def zxid(self) -> int:
        """The last txn's zxid, or the start of the epoch if it has no txn yet."""
        newest = txns.header_of(self.bodies[-1]).zxid if self.bodies else 0
        return max(newest, self.epoch << 32)

    def run(self, count: int) -> None:
        """Generate `count` random txns."""
        for _ in range(count):
            self._step()

    def _step(self) -> None:
        choose = self._random.choice
        session_id = choose(SESSIONS)
        step = choose((self._create, self._create, self._create, self._delete, self._set, self._acl, self._multi))
        kind, record = step(session_id)
        if self._random.random() < 0.25:
            if session_id not in self.trees[-1].sessions:
                kind, record = formats.CREATE_SESSION, formats.i32(30_000)
            else:
                kind, record = formats.CLOSE_SESSION, self.closing(session_id)
        self.append(kind, record, session_id)

    def append(self, kind: int, record: bytes, session_id: int, cxid: int = 1) -> None:
        """Append one txn, with the digest of the resulting tree."""
        zxid, time_ms = self.zxid + 1, formats.NOW_MS + len(self.trees)
        bare = formats.body(zxid, kind, record, session_id=session_id, cxid=cxid, time_ms=time_ms)
        tree = copy_tree(self.trees[-1])
        txns.apply(tree, txns.header_of(bare), bare)
        digest = tree.wrapped_digest if self._digests and kind != formats.ERROR else None
        self.trees.append(tree)
        self.bodies.append(
            formats.body(zxid, kind, record, session_id=session_id, cxid=cxid, digest=digest, time_ms=time_ms)
        )

    def closing(self, session_id: int) -> bytes:
        """Return the record of the closeSession txn for this session."""
        if not self._lists_ephemerals:
            return b""
        nodes = self.trees[-1].nodes
        return formats.close_session([p.decode() for p, raw in nodes.items() if split(raw)[1].owner == session_id])

    def _create(self, session_id: int) -> tuple[int, bytes]:
        tree = self.trees[-1]
        parents = [path for path in tree.nodes if not self._stat(path).owner and path[:10] != b"/zookeeper"]
        parent = self._random.choice(parents)
        path = (parent + b"/" + self._random.choice(NAMES).encode()).decode()
        if path.encode() in tree.nodes or path.count("/") > 3:
            return formats.ERROR, formats.i32(-110)
        created = self._stat(parent).created + 1
        acls = self._random.choice(ACLS)
        data = self._random.choice((None, b"", b"data %d" % len(self.bodies)))
        kind = self._random.choice((formats.CREATE, formats.CREATE2, formats.CREATE_TTL, formats.CREATE_CONTAINER))
        if kind == formats.CREATE_TTL:
            return kind, formats.create_ttl(path, data, acls, created, 5000)
        if kind == formats.CREATE_CONTAINER:
            return kind, formats.create_container(path, data, acls, created)
        ephemeral = session_id in tree.sessions and self._random.random() < 0.5
        return kind, formats.create(path, data, acls, created, ephemeral=ephemeral)

    def _stat(self, path: bytes) -> RawStat:
        return split(self.trees[-1].nodes[path])[1]

    def _some(self) -> bytes | None:
        paths = [path for path in self.trees[-1].nodes if path and not path.startswith(b"/zookeeper")]
        return self._random.choice(paths) if paths else None

    def _delete(self, _: int) -> tuple[int, bytes]:
        path = self._some()
        if path is None or any(each.startswith(path + b"/") for each in self.trees[-1].nodes):
            return formats.ERROR, formats.i32(-111)
        return self._random.choice((formats.DELETE, formats.DELETE_CONTAINER)), formats.delete(path.decode())

    def _check(self, _: int) -> tuple[int, bytes]:
        path = self._some()
        return (formats.ERROR, formats.i32(-101)) if path is None else (formats.CHECK, formats.check(path.decode(), -1))

    def _set(self, _: int) -> tuple[int, bytes]:
        path = self._some()
        if path is None:
            return formats.ERROR, formats.i32(-101)
        version = self._stat(path).version + 1
        return formats.SET_DATA, formats.set_data(path.decode(), b"set %d" % len(self.bodies), version)

    def _acl(self, _: int) -> tuple[int, bytes]:
        path = self._some()
        if path is None:
            return formats.ERROR, formats.i32(-101)
        aversion = self._stat(path).aversion + 1
        return formats.SET_ACL, formats.set_acl(path.decode(), self._random.choice(ACLS), aversion)

    def _multi(self, session_id: int) -> tuple[int, bytes]:
        """Generate a multi. Each operation sees the effects of the earlier ones, and none is tried after a failure."""
        parts: list[tuple[int, bytes]] = []
        self.trees.append(copy_tree(self.trees[-1]))
        for _ in range(3):
            step = self._random.choice((self._create, self._set, self._delete, self._check))
            part = step(session_id) if not parts or parts[-1][0] != formats.ERROR else (formats.ERROR, formats.i32(-2))
            if part[0] != formats.ERROR:
                bare = formats.body(self.zxid + 1, *part, session_id=session_id)
                txns.apply(self.trees[-1], txns.header_of(bare), bare)
            parts.append(part)
        self.trees.pop()
        return formats.MULTI, formats.multi(*parts)

    # --- snapshots ------------------------------------------------------------------------------------

    def snapshot(self, began: int, ended: int, *, digest: bool = True) -> bytes:
        """Return a fuzzy snapshot, each part of which comes from some tree between the indexes `began` and `ended`."""
        moments = iter(sorted(self._random.randint(began, ended) for _ in range(1 << 10)))
        sessions = self.trees[next(moments)].sessions
        acls = dict(self.trees[next(moments)].acls)
        # Apache numbers ACLs upwards from 1, but this tree numbers them downwards from -2.
        keys = {key: -1 - key for key in self.trees[-1].acls if key != -1}
        nodes = [
            formats.node(path.decode(), data, keys.get(key, -1), persisted)
            for path, data, key, persisted in self._visit(b"", moments)
        ]
        return formats.snapshot(
            nodes,
            sessions=sessions,
            acls={keys[key]: acl for key, acl in acls.items() if key != -1},
            digest=(ended, self.trees[ended].wrapped_digest) if digest else None,
        )

    def _visit(self, path: bytes, moments: Iterator[int]) -> Iterator[tuple[bytes, bytes | None, int, bytes]]:
        """Yield a znode as it is when the traversal reaches it, and then those of its children that still exist."""
        tree = self.trees[next(moments)]
        raw = tree.nodes.get(path)
        if raw is None:
            return
        content, stat = split(raw)
        data = None if content == formats.i32(-1) else content[4:]
        yield path, data, stat.acl_key, stat.encode()[:-16] + formats.i64(stat.pzxid)
        children = [each for each in tree.nodes if each and each.rpartition(b"/")[0] == path]
        self._random.shuffle(children)
        for child in children:
            yield from self._visit(child, moments)


def copy_tree(tree: ApacheTree) -> ApacheTree:
    """Return an independent copy of the tree."""
    other = copy(tree)
    other.nodes = dict(tree.nodes)
    other.acls = dict(tree.acls)
    other.odd = set(tree.odd)
    other.sessions = dict(tree.sessions)
    other._keys = dict(tree._keys)
    other._owned = {owner: set(paths) for owner, paths in tree._owned.items()}
    return other


def comparable_znodes(tree: ApacheTree) -> dict[bytes, tuple[bytes, object]]:
    """Return all znodes with their ACLs resolved, so that trees with different ACL keys compare equal."""
    return {
        path: (content + stat._replace(acl_or_lengths=0).encode(), tree.acls[stat.acl_key])
        for path, (content, stat) in zip(tree.nodes, map(split, tree.nodes.values()), strict=True)
    }
