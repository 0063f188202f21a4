"""Deletes a whole subtree, or gives it one ACL. The user asks for every znode, so ephemerals are included.

Both previews are made from an `Outline`. A delete removes only the znodes that were listed. A new ACL is also set on
the znodes that are created meanwhile, because otherwise a busy subtree could never be protected completely.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from zkstore import errors, limits
from zkstore.client import internals, keeper_requests
from zkstore.client.client import Client
from zkstore.client.recursive_delete import list_subtree
from zkstore.client.reply_errors import error_for
from zkstore.client.session.frames import PlannedRequest
from zkstore.common.progress import Progress
from zkstore.model import record
from zkstore.model.acl import Acl
from zkstore.model.client_limits import LIMITS
from zkstore.model.escaping import escape_line
from zkstore.model.paths import CONFIG, ROOT, is_at_or_below, is_reserved
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.roles import ROLES
from zkstore.model.stat import Stat
from zkstore.protocol.keeper import Feature
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathWatchRequest, SetAclRequest
from zkstore.protocol.responses import Children2Response, StatResponse
from zkstore.restoring import executor, pipelining, planner
from zkstore.restoring.executor import Outcome, Stop
from zkstore.restoring.planner import Omission, Plan, RecordChange, StepVerb, SubtreeWrite

_NOTHING_DELETED: Final = "nothing was deleted"
_UNDELETABLE: Final = (ROOT, b"/zookeeper", CONFIG, QUOTA_ROOT)
_MAY_NOT_LIST: Final = "you may not list its children, so the new ACL does not reach them"
_MAY_NOT_SET: Final = "you may not change its ACL"


class Outline(NamedTuple):
    """A subtree's records, parents first. Their values do not matter, and for a delete neither do their ACLs.

    Attributes:
        unreadable: the znodes that the client may not read. Their children are unknown, and their own records may be
            missing from `records`.
    """

    records: dict[bytes, bytes]
    unreadable: list[bytes]


async def read_outline(client: Client, top: str, progress: Progress = lambda _: None, *, with_acls: bool) -> Outline:
    """Read a subtree without its values. Raises NoNodeError."""
    outline = Outline({}, [])

    async def visit(path: str) -> tuple[None, list[str]]:
        """Add a znode to `outline`. Return an unused value and the children to visit, for `pipelining.subtrees`."""
        to_visit: list[str] = []
        try:
            if path.encode() not in outline.records:
                acl, stat = await client.get_acl(path)
                outline.records[path.encode()] = record.make(None, stat, acl)
            if record.stat_of(outline.records[path.encode()]).num_children:
                to_visit = await (client.children(path) if with_acls else _note_children(client, path, outline))
        except errors.NoAuthError:
            outline.unreadable.append(path.encode())
        except errors.NoNodeError:
            if path == top:
                raise
        return None, to_visit

    await client.sync()
    async for _ in pipelining.subtrees([top], visit, lambda _: True):
        progress(f"{len(outline.records):,} znodes listed")
    return Outline(dict(sorted(outline.records.items())), sorted(outline.unreadable))


async def _note_children(client: Client, path: str, outline: Outline) -> list[str]:
    """Add the children to `outline` with one request, if the server can. Return the names that need a visit."""
    listing = await keeper_requests.list_with_data(
        internals.sender_of(client), internals.chroot_of(client).to_server(path), None, with_data=False
    )
    if listing is None:
        return await client.children(path)
    others = []
    for name, stat in zip(listing.children, listing.stats, strict=True):
        outline.records[path.encode().rstrip(b"/") + b"/" + name] = record.make(None, stat)
        if stat.num_children:
            others.append(name.decode())
    return others


# --- deleting -----------------------------------------------------------------------------------------


def check_deletable(client: Client, top: str) -> None:
    """Raise BadArgumentsError for a znode that no server deletes. Trying would delete everything below it first."""
    if internals.chroot_of(client).to_server(top) in _UNDELETABLE:
        raise errors.BadArgumentsError(top, reason="it belongs to the server, and cannot be deleted with all below it")


def plan_delete(outline: Outline) -> Plan:
    """Plan to delete a subtree, with the records that a preview needs."""
    changes = (RecordChange(path, each, None) for path, each in outline.records.items())
    plan = planner.plan(changes, checks_versions=False, spares_ephemerals=False)
    reason = "you may not read it, so it is unknown what is there"
    return plan._replace(omissions=[Omission(path.decode(), reason) for path in outline.unreadable])


async def list_deletes(client: Client, top: str, progress: Progress) -> list[SubtreeWrite]:
    """Return the steps that delete a subtree. This keeps only names, which costs far less than an `Outline`.

    Raises NoNodeError, and NoAuthError if a znode may have children that the client cannot list.
    """
    chroot = internals.chroot_of(client)
    await client.sync()
    with suppress(errors.NoAuthError):
        if await client.exists(top) is None:
            raise errors.NoNodeError(top)
    paths, unreadable = await _list_paths(client, top, lambda count: progress(f"{count:,} znodes listed"))
    for path in map(chroot.to_user, sorted(unreadable)):
        try:
            _, stat = await client.get_acl(path)  # The admin permission is enough for this.
        except errors.NoAuthError:
            raise refusal(path) from None
        except errors.NoNodeError:
            continue
        if stat.num_children:
            raise refusal(path)
    paths.sort(reverse=True)
    return [SubtreeWrite(StepVerb.DELETE, chroot.to_user(path)) for path in paths]


async def _list_paths(client: Client, top: str, on_listed: Callable[[int], None]) -> tuple[list[bytes], set[bytes]]:
    """Like `list_subtree`, but without a request for each leaf, if the server lists children with their Stats."""
    sender, chroot = internals.sender_of(client), internals.chroot_of(client)
    if not await keeper_requests.has(sender, Feature.LIST_WITH_STAT_AND_DATA):
        return await list_subtree(sender, chroot, chroot.to_server(top), on_listed)
    paths = [chroot.to_server(top)]
    unreadable = set[bytes]()

    async def list_names(path: str) -> list[str]:
        try:
            return await client.children(path)
        except errors.NoAuthError:
            unreadable.add(chroot.to_server(path))
        except errors.NoNodeError:
            pass
        return []

    async def visit(path: str) -> tuple[None, list[str]]:
        parent = chroot.to_server(path)
        listing = await keeper_requests.list_with_data(sender, parent, None, with_data=False)
        if listing is None:  # One unreadable child is enough for this.
            names = await list_names(path)
            paths.extend(parent + b"/" + name.encode() for name in names)
            return None, names
        children = listing.children
        to_visit = [name.decode() for name, stat in zip(children, listing.stats, strict=True) if stat.num_children]
        del listing  # Its Stats take far more memory than the paths will.
        paths.extend(parent + b"/" + name for name in children)
        return None, to_visit

    async for _ in pipelining.subtrees([top], visit, lambda _: True):
        on_listed(len(paths))
    return paths, unreadable


def refusal(path: str) -> errors.NoAuthError:
    """Return the error of a delete that an ACL forbids before it has begun."""
    error = errors.NoAuthError(path)
    error.add_note(_NOTHING_DELETED)
    return error


async def delete(
    client: Client,
    steps: list[SubtreeWrite],
    progress: Progress = lambda _: None,
    *,
    bytes_max: int = limits.FRAME_BYTES_MAX,
    steps_max: int | None = None,
    merges: bool = False,
) -> Outcome:
    """Delete znodes. Raises NoAuthError, and deletes nothing, if an ACL forbids one of the steps."""
    # Without changes, the executor loosens no ACL. An ACL that forbids a delete is meant to prevent that delete.
    plan = Plan([], steps)

    def explain(stop: Stop) -> str:
        if stop.is_refused and not stop.may_have_written:
            return _NOTHING_DELETED
        # If only the reply to the last transaction was lost, the subtree is already gone.
        return stop.text(f"Run it again, unless {escape_line(plan.steps[-1].path)} is gone")

    return await executor.execute(
        client, plan, progress, bytes_max=bytes_max, steps_max=steps_max, merges=merges, explain=explain
    )


# --- changing ACLs ------------------------------------------------------------------------------------


def is_internal(client: Client, path: str) -> bool:
    """Return whether a znode belongs to the server, and must keep its ACL.

    Znodes below /zookeeper store roles, client limits, rules that refuse clients, and requests to erase old values.
    Another ACL would change or void each of them. Users may set the ACLs of /zookeeper itself, of its config and of the
    quotas.
    """
    server_path = internals.chroot_of(client).to_server(path)
    is_for_users = server_path in _UNDELETABLE or is_at_or_below(server_path, QUOTA_ROOT)
    return is_reserved(server_path) and not is_for_users


def _spared_by_set_acl(client: Client, top: str) -> Callable[[str], bool]:
    """Return a function that says whether a path below `top` is internal.

    Raises BadArgumentsError if `top` is within the subtree of the limits, or is the parent of the roles. If `top` is
    any other internal znode, the function spares no path.
    """
    if internals.chroot_of(client).to_server(top) == ROLES:
        raise errors.BadArgumentsError(top, reason="its ACLs are the members of the roles; use `zkstore access`")
    if is_at_or_below(internals.chroot_of(client).to_server(top), LIMITS):
        raise errors.BadArgumentsError(top, reason="another ACL would lift the limits and refusals that it holds")
    return (lambda _: False) if is_internal(client, top) else partial(is_internal, client)


def plan_set_acl(client: Client, top: str, outline: Outline, acl: tuple[Acl, ...]) -> Plan:
    """Plan to give `acl` to the znodes that exist now, for a preview of `set_acl`."""
    is_spared = _spared_by_set_acl(client, top)
    changes = (
        RecordChange(path, each, planner.with_content(each, record.data_of(each), acl))
        for path, each in outline.records.items()
        if not is_spared(path.decode())
    )
    omissions = [
        Omission(path.decode(), _MAY_NOT_LIST if path in outline.records else _MAY_NOT_SET)
        for path in outline.unreadable
        if not is_spared(path.decode())
    ]
    return planner.plan(changes, spares_ephemerals=False)._replace(omissions=omissions)


async def set_acl(
    client: Client,
    top: str,
    acl: tuple[Acl, ...],
    progress: Progress = lambda _: None,
    *,
    version: int = -1,
    version_below: int = -1,
) -> tuple[Stat, Outcome]:
    """Give `acl` to a subtree, parents first. Return the new Stat of `top`, and the outcome.

    The walk visits the children that a znode has when its ACL changes. Later children are created under the new ACL. If
    the server refuses to change `top`, this raises the RequestError and changes nothing. Any other refused znode is
    reported as an omission.
    """
    walk = _AclWalk(client, top, acl, version, version_below)
    is_spared = _spared_by_set_acl(client, top)
    top_stat = None
    try:
        async for _, stat in pipelining.subtrees([top], walk.visit, lambda path: not is_spared(path)):
            top_stat = top_stat or stat
            progress(f"{walk.written:,} ACLs are set")
    except BaseException as error:
        if walk.written or not isinstance(error, errors.RequestError):
            error.add_note(
                f"only some of the ACLs are set (at least {walk.written:,}). {executor.RUN_AGAIN}, with logins that"
                " have the read and admin permissions under both the old and the new ACL"
            )
        raise
    assert top_stat is not None
    return top_stat, Outcome(walk.written, sorted(walk.omissions))


@dataclass
class _AclWalk:
    client: Client
    top: str
    acl: tuple[Acl, ...]
    version: int
    version_below: int
    written: int = 0
    omissions: list[Omission] = field(default_factory=list)

    async def visit(self, path: str) -> tuple[Stat | None, list[str]]:
        """Set one znode's ACL. Return its new Stat, unless it was refused, and the names of its children."""
        version = self.version if path == self.top else self.version_below
        listing, result = await _list_and_set(self.client, path, self.acl, version)
        if isinstance(result, Stat):
            self.written += 1
            return result, await self._children_at(path, result, listing)
        if path == self.top or not isinstance(result, errors.RequestError):
            raise result
        if not isinstance(result, errors.NoNodeError):
            is_forbidden = isinstance(result, errors.NoAuthError)
            reason = _MAY_NOT_SET if is_forbidden else f"the server refused its ACL ({result.name})"
            self.omissions.append(Omission(path, reason if listing else f"{reason}, and you may not list its children"))
        return None, listing.names if listing else []

    async def _children_at(self, path: str, stat: Stat, before: _Listing | None) -> list[str]:
        """Return the names of the children that the znode had when `stat` was taken, and possibly of newer ones."""
        if not stat.num_children:
            return []
        if before is not None and before.cversion == stat.cversion:
            return before.names
        try:
            return await self.client.children(path)
        except errors.NoNodeError:
            return []
        except errors.NoAuthError:
            some_are_new = "you may no longer list its children, and the newest may keep their old ACL"
            self.omissions.append(Omission(path, some_are_new if before else _MAY_NOT_LIST))
            return before.names if before else []


class _Listing(NamedTuple):
    names: list[str]
    cversion: int


async def _list_and_set(
    client: Client, path: str, acl: tuple[Acl, ...], version: int
) -> tuple[_Listing | None, Stat | errors.ZkStoreError]:
    """List a znode's children and set its ACL, in that order, because the new ACL may forbid the listing.

    The two requests travel together, so that hardly any create comes between them.
    """
    server_path = internals.chroot_of(client).to_server(path)
    listed, changed = await internals.sender_of(client).request_all(
        [
            PlannedRequest(Opcode.GET_CHILDREN2, PathWatchRequest(server_path, watch=False).encode()),
            PlannedRequest(Opcode.SET_ACL, SetAclRequest(server_path, acl, version).encode()),
        ]
    )
    listing = None
    if not listed.code:
        response = Children2Response.decode(listed.body)
        listing = _Listing(sorted(name.decode() for name in response.children), response.stat.cversion)
    if changed.code:
        return listing, error_for(changed.code, path, Opcode.SET_ACL, internals.chroot_of(client).prefix)
    return listing, StatResponse.decode(changed.body).stat
