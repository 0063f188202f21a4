"""Plans to delete a subtree, or to give it one ACL. `restoring.recursive` has the rules.

`memory.borrow` reserves memory until the response is sent, or refuses the request.
"""

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

import trio

from zkstore import errors
from zkstore.client.client import Client
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.acl import Acl
from zkstore.model.paths import is_reserved, join
from zkstore.model.public import opens
from zkstore.model.record import acl_of, czxid_of, stat_of
from zkstore.model.stat import ZERO_STAT
from zkstore.net.http import memory
from zkstore.restoring import preview, recursive
from zkstore.restoring.executor import Outcome
from zkstore.restoring.planner import own_acl
from zkstore.server.runtime import report_thread
from zkstore.web.writing import single
from zkstore.web.writing.actions import COPIES, PLANNED_ZNODE_BYTES, Action, Writer
from zkstore.web.writing.single import ANY_VERSION, ConflictError

_LISTED_MAX: Final = 10_000
_ZNODES_PER_TURN: Final = 64
# Stands in for a znode that the user may not read, so that the preview reveals nothing of it.
_UNKNOWN_RECORD: Final = records_.make(None, ZERO_STAT)


async def _walk(writer: Writer, top: str) -> dict[bytes, bytes]:
    """Return the znodes that the user finds by listing, parents first and without values. Some may be unreadable.

    This reads the server's own tree, because requesting thousands of znodes through the client would take many seconds.
    """
    found: dict[bytes, bytes] = {}
    paths = [top.encode()]
    for index, path in enumerate(paths):  # The list grows as children are found.
        if not index % _ZNODES_PER_TURN:
            await trio.lowlevel.checkpoint()
        record = writer.tree.get(path)
        if record is None:
            continue
        stat, acl = stat_of(record), acl_of(record)
        found[path] = records_.make(None, stat, acl, stat.ephemeral_owner)
        memory.borrow(PLANNED_ZNODE_BYTES + len(found[path]))
        if stat.num_children and writer.may(acls.READ, acl):
            if len(paths) + stat.num_children > _LISTED_MAX:
                raise ConflictError(f"{top} has more than {_LISTED_MAX:,} znodes; use `zkstore shell` for that")
            names = writer.tree.names(path)
            memory.borrow(COPIES * (len(path) * len(names) + sum(map(len, names))))
            paths += (join(path, name) for name in names)
    if not found:
        raise errors.NoNodeError(top)
    return found


def _unreadable_leaves(writer: Writer, top: str, found: dict[bytes, bytes]) -> list[bytes]:
    """Return the znodes that the user may not read. Raises NoAuthError if one of them is `top` or has children."""
    unreadable = [path for path, record in found.items() if not writer.may(acls.READ, acl_of(record))]
    for path in unreadable:
        if path == top.encode() or stat_of(found[path]).num_children:
            raise errors.NoAuthError(path)
    return unreadable


async def count(writer: Writer, top: str) -> int:
    """Count the znodes of a subtree. Raises NoAuthError unless the user may list them all."""
    found = await _walk(writer, top)
    await report_thread.run(_unreadable_leaves, writer, top, found)
    return len(found)


def count_open(writer: Writer, top: str, acl: tuple[Acl, ...]) -> int:
    """Count the znodes below `top` on which the public keeps what `acl` denies it. Raises NoAuthError."""
    path = top.encode()
    if (record := writer.tree.get(path)) is None:
        raise errors.NoNodeError(top)
    if not writer.may(acls.ADMIN, acl_of(record)):
        raise errors.NoAuthError(top)
    if not opens(acls.OPEN_ACL, acl):
        return 0
    below = ((each, record) for rows in writer.tree.slices(path) for each, record in rows if each != path)
    return sum(1 for each, record in below if opens(acl_of(record), acl) and is_reserved(each) == is_reserved(path))


async def plan_delete(writer: Writer, top: str, version: int) -> Action:
    """Plan to delete a subtree, if `top` has this version.

    By confirming the preview, the user agrees to delete exactly the znodes that exist now.
    """
    recursive.check_deletable(writer.client, top)
    return await report_thread.run(_delete_action, writer, top, version, await _walk(writer, top))


def _delete_action(writer: Writer, top: str, version: int, found: dict[bytes, bytes]) -> Action:
    unreadable = _unreadable_leaves(writer, top, found)
    records = found | dict.fromkeys(unreadable, _UNKNOWN_RECORD)
    plan = recursive.plan_delete(recursive.Outline(records, []))
    if denials := writer.denials(plan):
        raise recursive.refusal(denials[0].step.path)
    if version not in (ANY_VERSION, stat_of(found[top.encode()]).version):
        raise errors.BadVersionError(top)

    plan.steps[-1] = plan.steps[-1]._replace(version=version)  # The last step deletes `top`.
    caution = f"you may not read these znodes, so they could be live ephemerals: {preview.listed(unreadable)}"
    return Action(
        plan,
        partial(recursive.delete, steps=plan.steps, bytes_max=writer.bytes_max),
        # The action's only term, which the user confirms: the paths, with czxids that reveal a recreated znode.
        lambda: [((path, czxid_of(record)) for path, record in records.items())],
        [caution] if unreadable else [],
    )


async def plan_set_acl(writer: Writer, top: str, acl: tuple[Acl, ...], version: int) -> Action:
    """Plan to give `acl` to a subtree, if the ACL of `top` has this version.

    By confirming the preview, the user agrees to replace the ACLs that occur in the subtree now. It does not matter
    which znodes have those ACLs when the action runs.
    """
    found = await _walk(writer, top)
    single.check_acl_size(max(found, key=len).decode(), acl, writer.bytes_max)
    acl = writer.as_stored(top.encode(), acl)
    if not writer.may(acls.ADMIN, acl_of(found[top.encode()])):
        raise errors.NoAuthError(top)
    if version not in (ANY_VERSION, stat_of(found[top.encode()]).aversion):
        raise errors.BadVersionError(top)
    memory.borrow(len(found) * acls.MEMORY_PER_BYTE * acls.expanded_bytes(acl))
    outline = await report_thread.run(_outline_for_acl, writer, found)
    plan = await report_thread.run(recursive.plan_set_acl, writer.client, top, outline, acl)

    async def execute(client: Client) -> Outcome:
        _, outcome = await recursive.set_acl(client, top, acl, version=version)
        return outcome

    def terms() -> Iterator[Iterable[object]]:
        yield top, acl
        yield from (own_acl(current) for _, current, _ in plan.written if current is not None)

    return Action(plan, execute, terms, may_be_atomic=len(found) == 1)


def _outline_for_acl(writer: Writer, found: dict[bytes, bytes]) -> recursive.Outline:
    """Return the znodes whose ACLs the user may set.

    `unreadable` in the result lists the other znodes, and the parents whose children the user may not list.
    """
    outline = recursive.Outline({}, [])
    for path, record in found.items():
        may_set = writer.may(acls.ADMIN, acl_of(record))
        if may_set:
            outline.records[path] = record
        if not may_set or (stat_of(record).num_children and not writer.may(acls.READ, acl_of(record))):
            outline.unreadable.append(path)
    return outline
