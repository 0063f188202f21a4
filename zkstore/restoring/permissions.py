"""Finds, before anything is written, the steps that an ACL forbids. A later refusal would leave the job half done.

A step is one write of a plan. `denials` decides. The web UI calls it with the server's own tree and the user's exact
rights. A client knows less, such as nothing of skipACL, so `ask_server` tests each step that `doubtful_steps` finds.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import Final, NamedTuple

import anyio.to_thread

from zkstore import errors
from zkstore.client import new_acls
from zkstore.client.client import Client
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.record import acl_of
from zkstore.model.text_paths import parent_of
from zkstore.restoring.logins import Rights
from zkstore.restoring.planner import Plan, StepVerb, SubtreeWrite

_UNUSED_VERSION: Final = 2**31 - 1  # In practice no znode has this version, so a write that expects it fails.
_NEEDED: Final = {
    StepVerb.CREATE: acls.CREATE,
    StepVerb.DELETE: acls.DELETE,
    StepVerb.SET: acls.WRITE,
    StepVerb.SET_ACL: acls.ADMIN,
}

type Examples = Mapping[tuple[str, int], SubtreeWrite]
"""For a znode and a permission, one step that stands for all that need the permission there."""


class Denial(NamedTuple):
    """A step that the ACL of the znode `path` denies to the writer, who may be allowed to change that ACL."""

    step: SubtreeWrite
    path: str
    may_change_acl: bool


def deciding_path(step: SubtreeWrite) -> str:
    """Return the znode whose ACL decides about a step."""
    return parent_of(step.path) if step.verb in (StepVerb.CREATE, StepVerb.DELETE) else step.path


def needs_of(plan: Plan) -> Iterator[tuple[SubtreeWrite, str, int]]:
    """Yield each write, the znode whose ACL decides about it, and the permission that it needs there."""
    for step in plan.steps:
        if perm := _NEEDED.get(step.verb):
            yield step, deciding_path(step), perm


def examples_of(plan: Plan) -> Examples:
    """Return what a plan needs."""
    return {(path, perm): step for step, path, perm in needs_of(plan)}


def denials(
    examples: Examples, acl_at: Callable[[str], tuple[Acl, ...] | None], allows: Callable[[tuple[Acl, ...], int], bool]
) -> list[Denial]:
    """Return the steps that ACLs deny, sorted by path. `acl_at` returns None for a znode that does not exist."""
    found = []
    for (path, perm), step in examples.items():
        acl = acl_at(path)
        if acl is not None and not allows(acl, perm):
            found.append(Denial(step, path, allows(acl, acls.ADMIN)))
    return sorted(found, key=lambda denial: denial.path)


async def doubtful_steps(client: Client, plan: Plan, rights: Rights) -> list[SubtreeWrite]:
    """Return one step for each ACL that denies a permission, or that the client may not read.

    The executor can add itself to the ACL of a znode in `plan.changes`, if it may change that ACL.
    """
    if rights.is_super:
        return []
    examples = await anyio.to_thread.run_sync(examples_of, plan)
    deciding = {path for path, _ in examples}
    in_plan = await anyio.to_thread.run_sync(_current_acls, plan, deciding)
    outside = await new_acls.acls_of(client, sorted(deciding - in_plan.keys()))
    unreadable = {path for path, acl in outside.items() if acl == new_acls.UNREADABLE}
    known = {**in_plan, **{path: acl for path, acl in outside.items() if path not in unreadable}}

    by_acl: dict[object, SubtreeWrite] = {}
    for step, path, may_change_acl in await anyio.to_thread.run_sync(denials, examples, known.get, cache(rights.allow)):
        if not (may_change_acl and path in in_plan):
            by_acl.setdefault((known[path], step.verb), step)
    return [*by_acl.values(), *(step for (path, _), step in examples.items() if path in unreadable)]


def _current_acls(plan: Plan, paths: Collection[str]) -> Mapping[str, tuple[Acl, ...] | None]:
    """Return the current ACL of each znode in `paths` that is in the plan, or None if the znode does not exist yet."""
    known = ((path.decode(), current) for path, current, _ in plan.changes)
    return {path: None if current is None else acl_of(current) for path, current in known if path in paths}


async def ask_server(client: Client, step: SubtreeWrite) -> None:
    """Raise NoAuthError if the server forbids a step.

    This writes nothing: if the ACL allows the request, the request still fails, because it has a wrong version or
    creates the same znode twice.
    """
    try:
        if step.verb is StepVerb.CREATE:
            await client.transaction().create(step.path).create(step.path).commit()
        elif step.verb is StepVerb.SET:
            await client.set(step.path, step.data, version=_UNUSED_VERSION)
        elif step.verb is StepVerb.SET_ACL:
            await client.set_acl(step.path, step.acl, version=_UNUSED_VERSION)
        else:
            await client.delete(step.path, version=_UNUSED_VERSION)
    except errors.RequestError as error:
        if isinstance(error, errors.NoAuthError):
            raise errors.NoAuthError(step.path) from error
