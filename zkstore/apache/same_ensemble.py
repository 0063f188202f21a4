"""Checks that a snapshot from an Apache leader is a later state of this server's tree.

Apache's servers do not identify their ensemble. But every znode in the snapshot that was created at or before this
tree's zxid must exist in this tree, with the same czxid and ctime.
"""

from zkstore.apache.adapter import ForeignEnsembleError, ReceivedSnapshot
from zkstore.apache.tree import split
from zkstore.model.paths import ROOT, is_reserved
from zkstore.model.tree import Tree


def has_user_znodes(tree: Tree) -> bool:
    """Return whether the tree has any znodes besides the built-in ones."""
    return any(not is_reserved(path) for path in tree.records if path != ROOT)


def check_same_ensemble(local: Tree, arriving: ReceivedSnapshot, *, is_known: bool = False) -> None:
    """Raise ForeignEnsembleError unless there is evidence that the snapshot continues this server's tree.

    `is_known` means that this process has already synced with the ensemble. The snapshot then only has to be at least
    as new as the tree. Its znodes are not compared, because it may have been requested to repair a difference.
    """
    remote, zxid = arriving
    if zxid < local.zxid:
        raise ForeignEnsembleError(f"the leader's tree is at zxid {zxid:#x}, behind this server's {local.zxid:#x}")
    if is_known or not local.zxid:
        return

    matching_znodes = 0
    for path, raw in remote.nodes.items():
        _, remote_stat = split(raw)
        if not 0 < remote_stat.czxid <= local.zxid:
            continue
        local_path = path or ROOT
        stat = local.stat(local_path) if local_path in local.records else None
        if stat is None or (stat.czxid, stat.ctime_ms) != (remote_stat.czxid, remote_stat.ctime_ms):
            name = path.decode(errors="replace")
            raise ForeignEnsembleError(f"the leader created {name} at {remote_stat.czxid:#x}, and this server did not")
        matching_znodes += 1

    if not matching_znodes and has_user_znodes(local):
        raise ForeignEnsembleError(f"the leader has none of the znodes that this server had at {local.zxid:#x}")
