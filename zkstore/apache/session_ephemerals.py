"""Finds the ephemerals that a closeSession deletes, for leaders that do not list them.

ZooKeeper 3.5 does not list them. Neither do later versions with `zookeeper.closeSessionTxn.enabled=false`, the setting
for upgrading from 3.5 to 3.6. zkstore's log names every deleted znode, so the paths must be found before the txn is
logged, from the tree and from the txns that are not applied yet.
"""

from collections import deque

from zkstore.apache.translation import Translated
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, Txn, parts_of
from zkstore.replica.state import ReplicaState


class SessionEphemerals:
    """Tracks the unapplied changes to ephemerals. It must see every learned txn in order, except setData."""

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._unapplied: deque[tuple[int, bytes, int]] = deque()  # zxid, path, and its owner or 0

    def learned(self, translated: Translated) -> Txn:
        """Return the txn to log and apply, with the paths of a closeSession filled in."""
        zxid = translated.zxid
        txn = translated.txn
        unapplied = self._unapplied
        applied_zxid = self._replica.tree.zxid
        while unapplied:
            oldest_zxid, _, _ = unapplied[0]
            if oldest_zxid > applied_zxid:
                break
            unapplied.popleft()

        if isinstance(txn, CloseSessionTxn):
            if not translated.lists_paths:
                txn = txn._replace(paths=self._owned_by(txn.session_id))
            unapplied += [(zxid, path, 0) for path in txn.paths]  # a session may be closed twice
            return txn
        for change in parts_of(txn):
            if isinstance(change, CreateTxn) and change.owner:
                unapplied.append((zxid, change.path, change.owner))
            elif isinstance(change, DeleteTxn):
                unapplied.append((zxid, change.path, 0))
        return txn

    def _owned_by(self, session_id: int) -> tuple[bytes, ...]:
        """Return the ephemerals that a session owns after all learned txns."""
        paths = dict(self._replica.tree.ephemerals.get(session_id, {}))
        for _, path, owner in self._unapplied:
            if owner == session_id:
                paths[path] = None
            else:
                paths.pop(path, None)
        return tuple(paths)
