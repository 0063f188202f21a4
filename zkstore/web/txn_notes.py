"""What the web UI says of a txn besides its changes: whether it is a deploy or an undo, and can be undone."""

from typing import Any

from zkstore.deploy.formats.json_values import encodable
from zkstore.history import deploys, reverts
from zkstore.history.reverts import IsVisible
from zkstore.history.trees import TreeHistory
from zkstore.model import quota_paths
from zkstore.model import zxid as zxids
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.model.record import is_stored_only
from zkstore.model.txns import CloseSessionTxn, CreateTxn, SetDataTxn, Txn, parts_of


def of(trees: TreeHistory, zxid: int, txn: Txn, is_visible: IsVisible) -> dict[str, Any]:
    """Return `deploy` with a push's label, or `undoes` with the txns that an undo takes back, or nothing."""
    if reverted := reverts.reverted_by(trees, zxid, txn, is_visible):
        return {
            "undoes": [
                {"zxid": zxids.text(each.zxid), "is_whole": each.is_whole, **of_deploy(each.zxid, each.txn, is_visible)}
                for each in reverted
            ]
        }
    return of_deploy(zxid, txn, is_visible)


def of_deploy(zxid: int, txn: Txn, is_visible: IsVisible) -> dict[str, str]:
    """Return a push's label, which may be "". Return nothing for other txns, and if its listings are hidden."""
    for part in parts_of(txn):
        header = deploys.pushed_header(part)
        if header and isinstance(part, SetDataTxn) and is_visible(zxid, part.path):
            return {"deploy": shorten(encodable(header.label or ""), MESSAGE_CHARACTERS_MAX)}
    return {}


def is_undoable(writes: list[deploys.Write]) -> bool:
    """Return False if these writes show that an undo leaves their znodes alone: ephemerals, and the servers' own."""
    return not all(
        _writes_ephemeral(part) or quota_paths.is_exempt_from_undo(path, is_there_still=False) for part, path in writes
    )


def _writes_ephemeral(part: Txn) -> bool:
    if isinstance(part, CreateTxn):
        return part.owner != 0 and not is_stored_only(part.owner)
    if isinstance(part, SetDataTxn):
        return deploys.report_in(part.path, part.data) is not None
    return isinstance(part, CloseSessionTxn)
