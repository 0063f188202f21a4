"""Builds trees with quotas."""

from zkstore.model import apply, quotas
from zkstore.model.record import data_of
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, DELETE, SET_DATA, CreateTxn, DeleteTxn, SetDataTxn


class TreeBuilder:
    """A tree to which txns are applied one by one."""

    def __init__(self) -> None:
        self.tree = Tree.new()

    def create(self, path: bytes, data: bytes | None = b"") -> None:
        zxid = self.tree.zxid + 1
        apply.apply_segment(self.tree, zxid, [CreateTxn(CREATE, 1, 1, 1000, path, data, None, 0)])

    def set(self, path: bytes, data: bytes | None) -> None:
        zxid, version = self.tree.zxid + 1, self.tree.stat(path).version + 1
        apply.apply_segment(self.tree, zxid, [SetDataTxn(SET_DATA, 1, 1, 1000, path, data, version)])

    def delete(self, path: bytes) -> None:
        apply.apply_segment(self.tree, self.tree.zxid + 1, [DeleteTxn(DELETE, 1, 1, 1000, path)])

    def set_quota(self, path: bytes, limits: bytes) -> None:
        at = quotas.QUOTA_ROOT
        for name in path.split(b"/")[1:]:
            at += b"/" + name
            if at not in self.tree.records:
                self.create(at, None)
        self.create(at + quotas.LIMITS_NAME, limits)
        self.create(at + quotas.STATS_NAME, b"count=0,bytes=0")

    def usage(self, path: bytes) -> bytes | None:
        return data_of(self.tree.records[quotas.QUOTA_ROOT + path + quotas.STATS_NAME])
