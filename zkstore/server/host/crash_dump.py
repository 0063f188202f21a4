"""The crash dump that a server saves before it stops on a broken invariant.

    broken-2026-11-24T20-45-12.345-I15/   in the data directory; I15 is the invariant's name
        data.mdb     the in-memory tree. `zkstore inspect` reads it, and `zkstore diff` compares it with the data
                     directory or with another server
        facts.json   the logged error, the member's state and, for an unexpected exception, the traceback

A restart does not touch the dumps. Only the first three are kept: they are the most informative, and a server in a
crash loop must not fill the disk.
"""

import json
import logging
import shutil
import traceback
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from zkstore.common.exception_groups import leaves
from zkstore.common.slicing import batches
from zkstore.errors import InvariantError, StorageError
from zkstore.model.tree import Tree
from zkstore.replica.member import Member
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.directory import BROKEN_PREFIX
from zkstore.storage.durable_files import make_directory, replace_file
from zkstore.storage.store import Store
from zkstore.storage.tree_image import ImageMark
from zkstore.version import VERSION

logger = logging.getLogger(__name__)

BUG_EXCEPTIONS: Final = (ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError)
"""The exceptions that indicate a bug in zkstore if nothing catches them."""


_PROGRAM: Final = "this program"  # It stands for an invariant's name, as in "this program is broken at zxid ...".
_KEPT_MAX: Final = 3
_BATCH_ZNODES: Final = 10_000


def as_invariant_errors(bugs: BaseExceptionGroup[Exception], zxid: int) -> ExceptionGroup[InvariantError]:
    """Convert bugs to broken invariants, since no state can be trusted after one. `zxid` is the tree's zxid."""
    errors = []
    for bug in leaves(bugs):
        place = traceback.extract_tb(bug.__traceback__)[-1]
        # One line, without a dangling colon if the exception has no message.
        what = " ".join(f"{type(bug).__name__}: {bug}".split()).removesuffix(":")
        error = InvariantError(_PROGRAM, zxid, f"{what} ({Path(place.filename).name}, line {place.lineno})")
        error.__cause__ = bug
        errors.append(error)
    return ExceptionGroup("unexpected exceptions", errors)


def save(broken: BaseExceptionGroup[InvariantError], store: Store, recovered: Tree, member: Member | None) -> None:
    """Save a crash dump in the data directory, and record its location in each error.

    `member` is None if the error happened before the member was created. Then only the recovered tree is saved.
    """
    errors = list(leaves(broken))
    where = _save(errors[0], store, recovered, member)
    for error in errors:
        error.evidence = where


def _save(error: InvariantError, store: Store, recovered: Tree, member: Member | None) -> str:
    root = store.directory.root
    others = list(root.glob(f"{BROKEN_PREFIX}*"))
    if len(others) >= _KEPT_MAX:
        return f"{root}, where {BROKEN_PREFIX}* holds {len(others)} earlier crash dumps; remove those you do not need"
    when = datetime.now().isoformat(timespec="milliseconds").replace(":", "-")
    path = root / f"{BROKEN_PREFIX}{when}-{error.invariant.replace(' ', '-')}"
    try:
        make_directory(path)
        if member is None:
            tree = recovered
            crc = store.log.crc_at(recovered.zxid) or 0
        else:
            tree = member.replica.tree
            crc = member.replica.applied_crc
        _write_tree(path, tree, crc)
        replace_file(path / "facts.json", json.dumps(_facts(error, tree, member), indent=2).encode() + b"\n")
    except StorageError as failure:
        shutil.rmtree(path, ignore_errors=True)
        if error.__cause__ is not None:
            logger.error("traceback of the failure", exc_info=error.__cause__)
        return f"only the log in {root}, because the tree could not be saved: {failure}"
    return f"{path}, and in the log in {root}"


def _write_tree(path: Path, tree: Tree, crc: int) -> None:
    checkpoint = Checkpoint(path)
    checkpoint.begin()
    for batch in batches(tree.records.items(), _BATCH_ZNODES):
        checkpoint.put_incoming(batch)
    checkpoint.finish(ImageMark(tree.zxid, tree.digest, crc), dict(tree.sessions))


def _facts(error: InvariantError, tree: Tree, member: Member | None) -> dict[str, Any]:
    """Return the content of facts.json. Zxids and digests are hexadecimal."""
    facts: dict[str, Any] = {
        "version": VERSION,
        "invariant": error.invariant,
        "zxid": f"{error.zxid:#x}",
        "text": error.text,
        "applied": f"{tree.zxid:#x}",
        "digest": f"{tree.digest:016x}",
    }
    if error.__cause__ is not None:
        facts["traceback"] = traceback.format_exception(error.__cause__)
    if member is None:
        return facts
    state = member.peer.state
    pending = state.pending_config
    return facts | {
        "server_id": state.settings.server_id,
        "promised_epoch": state.promised_epoch,
        "adopted_epoch": state.adopted_epoch,
        "leader_id": state.leader_id,
        "committed": f"{state.committed_zxid:#x}",
        "logged": f"{state.logged_zxid:#x}",
        "learned": f"{member.replica.learned_zxid:#x}",
        "members": list(state.config.lines()),
        "pending_members": None if pending is None else list(pending.lines()),
        "digests": {f"{zxid:#x}": f"{digest:016x}" for zxid, digest in member.replica.digests},
    }
