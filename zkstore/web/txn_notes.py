"""What the web UI says of a txn besides its changes: whether it is a deploy or an undo, and can be undone."""

from typing import Any, Final

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.json_values import encodable
from zkstore.history import deploys, reverts
from zkstore.history.reverts import IsVisible
from zkstore.history.trees import TreeHistory
from zkstore.model import quota_paths
from zkstore.model import zxid as zxids
from zkstore.model.acl import ADMIN, DELETE, WRITE
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.model.paths import parent_of
from zkstore.model.record import acl_of, data_of, is_stored_only
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, Txn, parts_of
from zkstore.offline.inspection.txn_listing import acl_set_by
from zkstore.offline.inspection.znode_versions import ChangeKind, ZnodeVersion
from zkstore.web.reading import UserView

_RIGHTS_TO_UNDO: Final = {"data": WRITE, "acl": ADMIN}  # Any other change takes a create or a delete to undo.
_WHAT: Final[dict[type[Txn], str]] = {SetDataTxn: "data", SetAclTxn: "acl"}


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


def is_undoable(reader: UserView, writes: list[deploys.Write]) -> bool:
    """Return False if these writes show that the reader's undo would be refused, or would have nothing to do.

    An undo leaves ephemerals and the servers' own znodes alone.
    """
    undone = [(part, path) for part, path in writes if not (_writes_ephemeral(part) or _is_exempt(path))]
    return any(_is_in_effect(part, reader.trees.current_record(path)) for part, path in undone) and all(
        may_undo(reader, path, _WHAT.get(type(part), "existence")) for part, path in undone
    )


def is_version_undoable(reader: UserView, path: bytes, version: ZnodeVersion) -> bool:
    """Like `is_undoable`, for the txn that has made one version of a znode."""
    if version.is_trials_rewrite or version.owner or _is_exempt(path):
        return False
    current = reader.trees.current_record(path)
    if version.what is ChangeKind.DATA:
        is_in_effect = _has_data(current, version.data)
    elif version.what is ChangeKind.ACL:
        is_in_effect = current is not None and acl_of(current) == version.acl
    else:
        is_in_effect = (current is None) == (version.what is ChangeKind.DELETED)
    return is_in_effect and may_undo(reader, path, version.what.value)


def may_undo(reader: UserView, path: bytes, what: str) -> bool:
    """Return whether the reader has the right to undo a change, or may grant it to itself, as an undo does briefly."""
    right = _RIGHTS_TO_UNDO.get(what, DELETE)
    record = reader.trees.current_record(parent_of(path) if right == DELETE else path)
    return record is None or reader.access.has_permission(right | ADMIN, acl_of(record))


def _is_exempt(path: bytes) -> bool:
    return quota_paths.is_exempt_from_undo(path, is_there_still=False)


def _is_in_effect(part: Txn, current: bytes | None) -> bool:
    if isinstance(part, SetDataTxn):
        return _has_data(current, part.data)
    if isinstance(part, SetAclTxn):
        return current is not None and acl_of(current) == acl_set_by(part)
    return (current is None) == isinstance(part, DeleteTxn)


def _has_data(record: bytes | None, data: bytes | None) -> bool:
    """Any listing counts, because an undo looks through the rewrites of trials."""
    return record is not None and (data_of(record) == data or listing.is_listing(data_of(record)))


def _writes_ephemeral(part: Txn) -> bool:
    if isinstance(part, CreateTxn):
        return part.owner != 0 and not is_stored_only(part.owner)
    if isinstance(part, SetDataTxn):
        return deploys.report_in(part.path, part.data) is not None
    return isinstance(part, CloseSessionTxn)
