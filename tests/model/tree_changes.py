"""Builds trees, and changes to them."""

from zkstore.model import apply
from zkstore.model.acl import Acl
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, DELETE, SET_DATA, CreateTxn, DeleteTxn, SetDataTxn, Txn

SESSION = 0x0123456789ABCDEF


def grow(tree: Tree, *txns: Txn) -> Tree:
    apply.apply_segment(tree, tree.zxid + 1, txns)
    return tree


def created(path: bytes, data: bytes | None = b"", owner: int = 0, acl: tuple[Acl, ...] | None = None) -> CreateTxn:
    return CreateTxn(CREATE, SESSION, 1, 1_000, path, data, acl, owner)


def changed(path: bytes, data: bytes, version: int = 1) -> SetDataTxn:
    return SetDataTxn(SET_DATA, SESSION, 1, 2_000, path, data, version)


def deleted(path: bytes) -> DeleteTxn:
    return DeleteTxn(DELETE, SESSION, 1, 2_000, path)
