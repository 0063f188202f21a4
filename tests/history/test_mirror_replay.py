"""What a mirror of /m may receive from the log when it resumes."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgpack
import pytest

from tests.storage.histories import SESSION, History, create, delete, set_data
from zkstore.errors import StorageError
from zkstore.history.access import HistoryAccess
from zkstore.history.files import HistoryFiles
from zkstore.history.mirror_replay import AclHistory, next_piece
from zkstore.model.acl import ALL, SUPER, Identity
from zkstore.model.txns import SET_ACL, SetAclTxn, Txn
from zkstore.replica.mirror_entries import ticket, viewpoint
from zkstore.replica.mirrors import Gap
from zkstore.storage.store import Store

BOB = Identity("sasl", "bob")
WRITE = set_data(b"/m/a", b"missed", 1)


class Server:
    """A data directory. The mirror has left after the segment `seen`, which follows a checkpoint."""

    def __init__(self, store: Store, files: HistoryFiles) -> None:
        self.files = files
        self._store = store
        self._history = History()
        store.recover()
        self.write(create(b"/m", b""), create(b"/m/a", b""))
        self._history.checkpoint(store)
        self.write(create(b"/other", b""))
        self.seen = self._history.segments[-1]

    def write(self, *txns: Txn) -> None:
        self._store.append([self._history.add(*txns)])

    def replay(self, caller: Identity = BOB, **changes: Any) -> list[bytes]:
        """Return the path of each change that the mirror receives."""
        tree, zxid = self._history.tree, self.seen.last_zxid
        own_ticket = ticket(viewpoint(b"/m", [caller]), zxid, self.seen.crc)
        gap = Gap(b"/m", (caller,), zxid, own_ticket, tree.zxid, is_trusted=True)._replace(**changes)
        piece = next_piece(self.files, AclHistory(self.files), gap, HistoryAccess(gap.identities), tree.records.get)
        return [path for _, _, path, *_ in msgpack.unpackb(piece[0])]


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with closing(Store.open(tmp_path)) as store, closing(HistoryFiles(tmp_path, None)) as files:
        yield Server(store, files)


def test_a_ticket_is_good_for_one_subtree_one_caller_and_one_place_in_the_log(server: Server) -> None:
    server.write(WRITE, create(b"/m/b", b""))
    assert server.replay(is_trusted=False) == [b"/m/a", b"/m/b"]
    for changes in (
        {"top": b"/"},
        {"identities": (Identity("sasl", "eve"),)},
        {"after_zxid": server.seen.last_zxid + 1},
        {"after_zxid": 0, "ticket": ticket(viewpoint(b"/m", [BOB]), 0, 0)},  # Anybody can compute this one.
    ):
        with pytest.raises(StorageError, match="of another history"):
            server.replay(**changes)


def test_a_deleted_znode_is_replayed_only_for_a_trusted_ticket_or_for_super(server: Server) -> None:
    server.write(WRITE, delete(b"/m/a"))
    assert server.replay() == server.replay(SUPER, is_trusted=False) == [b"/m/a", b"/m/a"]
    with pytest.raises(StorageError, match="znodes are gone"):
        server.replay(is_trusted=False)


@pytest.mark.parametrize("closed", [b"/m", b"/m/a"])
def test_a_missed_value_is_withheld_once_its_znode_or_a_parent_is_closed(server: Server, closed: bytes) -> None:
    server.write(WRITE, SetAclTxn(SET_ACL, SESSION, 1, 0, closed, ((ALL, "sasl", "alice"),), 1))
    assert b"/m/a" in server.replay(Identity("sasl", "alice"))
    with pytest.raises(StorageError, match="closed to the client"):
        server.replay()


def test_replaying_readable_znodes_does_not_rebuild_the_past_tree(server: Server) -> None:
    server.write(WRITE, delete(b"/m/a"))
    with patch.object(server.files, "view", wraps=server.files.view) as view:
        assert server.replay() == [b"/m/a", b"/m/a"]
    assert {call.args for call in view.call_args_list} == {(server.seen.prev_zxid,)}  # the checkpoint
