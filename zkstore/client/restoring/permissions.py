"""Finds, before anything is written, the steps that an ACL forbids. A later refusal would leave the job half done.

A step is one write of a restore's or an undo's plan. Settings such as skipACL may allow a step although its ACL forbids
it, so `ask_server` tests each step that `forbidden_steps` finds.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final

import anyio.to_thread

from zkstore import errors
from zkstore.client.chroot import parent_of
from zkstore.client.client import Client
from zkstore.client.restoring import pipelining
from zkstore.client.restoring.logins import Rights
from zkstore.client.restoring.planner import Plan, StepVerb, SubtreeWrite
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.record import acl_of

_UNUSED_VERSION: Final = 2**31 - 1  # In practice no znode has this version, so a write that expects it fails.
_NEEDED_ON_PARENT: Final = {StepVerb.CREATE: acls.CREATE, StepVerb.DELETE: acls.DELETE}
_NEEDED_ON_ITSELF: Final = {StepVerb.SET: acls.WRITE, StepVerb.SET_ACL: acls.ADMIN}


def needs_of(plan: Plan) -> Iterator[tuple[SubtreeWrite, str, int]]:
    """Yield each write, the znode whose ACL decides about it, and the permission that it needs there."""
    for step in plan.steps:
        if step.verb in _NEEDED_ON_PARENT:
            yield step, parent_of(step.path), _NEEDED_ON_PARENT[step.verb]
        elif step.verb in _NEEDED_ON_ITSELF:
            yield step, step.path, _NEEDED_ON_ITSELF[step.verb]


async def forbidden_steps(client: Client, plan: Plan, rights: Rights) -> list[SubtreeWrite]:
    """Return one step for each ACL that denies a permission, unless the executor can add itself to that ACL.

    If the client may not read a znode's ACL, that ACL might deny a permission. So a step is returned for it too.
    """
    if rights.is_super:
        return []
    # One step stands for all that need the same permission on the same znode.
    examples = await anyio.to_thread.run_sync(lambda: {(path, perm): step for step, path, perm in needs_of(plan)})
    deciding = {path for path, _ in examples}
    in_plan = await anyio.to_thread.run_sync(_current_acls, plan, deciding)

    unreadable: set[str] = set()

    async def read(path: str) -> tuple[Acl, ...] | None:
        try:
            acl, _ = await client.get_acl(path)
        except errors.NoAuthError:
            unreadable.add(path)
            return None
        except errors.NoNodeError:
            return None
        return acl

    outside = {path: acl async for path, acl in pipelining.pipelined(sorted(deciding - in_plan.keys()), read)}

    def find() -> list[SubtreeWrite]:
        found = {}
        for (path, perm), step in examples.items():
            acl = in_plan[path] if path in in_plan else outside[path]
            if acl is not None and not rights.allow(acl, perm):
                can_add_itself = path in in_plan and rights.allow(acl, acls.ADMIN)
                if not can_add_itself:
                    found[acl, perm] = step
        doubtful = [step for (path, _), step in examples.items() if path in unreadable]
        return [*found.values(), *doubtful]

    return await anyio.to_thread.run_sync(find)


def _current_acls(plan: Plan, paths: Collection[str]) -> Mapping[str, tuple[Acl, ...] | None]:
    """Return the current ACL of each znode in `paths` that is in the plan, or None if the znode does not exist yet."""
    known = ((path.decode(), now) for path, now, _ in plan.changes)
    return {path: None if now is None else acl_of(now) for path, now in known if path in paths}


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
