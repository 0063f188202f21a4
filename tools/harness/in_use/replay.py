"""Replays a txn log into a plain dictionary, and keeps each change. So the laws see every moment, however short."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from tools.harness.in_use.users import Acls
from zkstore.model import txns
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.text_paths import is_within

SYSTEM: Final = "/zookeeper"


class Znode(NamedTuple):
    """A znode. `owner` is the session of an ephemeral, and otherwise 0."""

    data: bytes = b""
    acl: Acls = OPEN_ACL
    owner: int = 0
    czxid: int = 0
    mzxid: int = 0


type Tree = Mapping[str, Znode]

_FIRST_TREE: Final[Tree] = dict.fromkeys(("/", SYSTEM, f"{SYSTEM}/quota", f"{SYSTEM}/config"), Znode())


class Change(NamedTuple):
    """What one txn did to one znode. None stands for a znode that does not exist."""

    zxid: int
    session_id: int
    path: str
    before: Znode | None
    after: Znode | None


def subtree(tree: Tree, top: str) -> dict[str, Znode]:
    """Return the znodes at and below `top`, without ephemerals and the server's own."""
    return {
        path: znode
        for path, znode in tree.items()
        if is_within(path, top) and not (znode.owner or is_within(path, SYSTEM))
    }


class Replay:
    """The history of a tree, from its first txn up to `zxid`."""

    def __init__(self) -> None:
        self.zxid = 0
        self.tree = dict(_FIRST_TREE)
        self.changes: list[Change] = []
        self.closed_sessions: dict[int, int] = {}  # the zxid at which each one ended

    def extend(self, log: Iterable[tuple[int, txns.Txn]]) -> None:
        """Apply the txns that follow `zxid`."""
        for zxid, txn in log:
            self.zxid = zxid
            before: dict[str, Znode | None] = {}
            for part in txns.parts_of(txn):
                for path in map(bytes.decode, txns.paths_of(part)):
                    before.setdefault(path, self.tree.get(path))
                    self._apply(path, part, txn.session_id)
            # Nobody can see the states within a multi.
            for path, znode in before.items():
                if znode != self.tree.get(path):
                    self.changes.append(Change(zxid, txn.session_id, path, znode, self.tree.get(path)))
            if isinstance(txn, txns.CloseSessionTxn):
                self.closed_sessions[txn.session_id] = zxid

    def since(self, zxid: int) -> list[Change]:
        return [change for change in self.changes if change.zxid > zxid]

    def tree_at(self, zxid: int) -> Tree:
        tree = dict(self.tree)
        for change in reversed(self.since(zxid)):
            if change.before is None:
                del tree[change.path]
            else:
                tree[change.path] = change.before
        return tree

    def _apply(self, path: str, txn: txns.Txn, session_id: int) -> None:
        match txn:
            case txns.CreateTxn():
                owner = session_id if txn.owner == session_id else 0  # Other owners mark containers and TTLs.
                self.tree[path] = Znode(txn.data or b"", _acl_of(txn.acl), owner, self.zxid, self.zxid)
            case txns.SetDataTxn():
                self.tree[path] = self.tree[path]._replace(data=txn.data or b"", mzxid=self.zxid)
            case txns.SetAclTxn():
                self.tree[path] = self.tree[path]._replace(acl=_acl_of(txn.acl))
            case txns.DeleteTxn() | txns.CloseSessionTxn():
                del self.tree[path]


def _acl_of(entries: txns.AclEntries | None) -> Acls:
    return OPEN_ACL if entries is None else tuple(Acl(*entry) for entry in entries)
