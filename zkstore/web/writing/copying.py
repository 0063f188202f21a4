"""Plans Copy and Move. Neither changes a value at the target, or deletes anything there.

A small subtree moves in one transaction. Any other subtree is copied first, and then each source znode is deleted only
if it has not changed since it was copied. If a copy or a move is interrupted, running it again finishes it.

`own_acl` returns a znode's ACL without the temporary entry that an unfinished write of many znodes may have added.
`memory.borrow` reserves memory until the response is sent, or refuses the request.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Final

from zkstore import errors
from zkstore.client import new_acls
from zkstore.client.client import Client
from zkstore.common.slicing import sorted_in_steps
from zkstore.history.tree_at import TreeAt
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.paths import is_at_or_below, is_reserved, parent_of
from zkstore.model.record import acl_of, children_ever, czxid_of, stat_of
from zkstore.model.stat import ZERO_STAT
from zkstore.net.http import memory
from zkstore.restoring import executor, logins, openings, planner, preview, refreshing, scheduling, subtrees
from zkstore.restoring.executor import Outcome, Stop
from zkstore.restoring.planner import Plan, RecordChange, own_acl
from zkstore.server.runtime import report_thread
from zkstore.web.writing import actions, single
from zkstore.web.writing.actions import COPIES, PLANNED_ZNODE_BYTES, Action, Writer
from zkstore.web.writing.single import ConflictError

_COPIED_BYTES_MAX: Final = 64 << 20  # the server holds the whole subtree in memory while it copies
_PARENT_STAT: Final = ZERO_STAT._replace(cversion=1, num_children=1)
_NEEDED_ON_PARENTS: Final = acls.READ | acls.CREATE | acls.DELETE


async def plan(writer: Writer, top: str, target: str, *, moves: bool) -> Action:
    """Plan to copy or move a subtree, with its ACLs. Ephemerals belong to their sessions, so they are not copied.

    The target's missing parents are created first.

    By confirming the preview, the user agrees to the ACLs that occur in the subtree. The preview stays valid if only
    the subtree's znodes and values change.
    """
    if is_at_or_below(target.encode(), top.encode()):
        raise ConflictError(f"{target} is {top} itself, or is below it")
    if is_reserved(top.encode()):
        raise ConflictError(f"{top} belongs to the server, and cannot be copied or moved")
    source = await _read(writer.client, writer.tree, top)
    if not source:
        raise errors.NoNodeError(top)
    memory.borrow(COPIES * len(target) * len(source))  # Each new path begins with `target`.
    wanted, ephemerals = await report_thread.run(subtrees.relocated, source.items(), top.encode(), target.encode())
    if not wanted or (moves and ephemerals):
        living = next(path for path, record in source.items() if planner.is_ephemeral(record))
        raise ConflictError(f"{living.decode()} is ephemeral: it cannot be {'moved' if moves else 'copied'}")
    await logins.resume_login(writer.client, wanted.values())
    existing = await _read(writer.client, writer.tree, target)
    parents = await _missing_parents(writer, target)
    wanted, opened = await report_thread.run(_with_chosen_acls, writer, top.encode(), target.encode(), parents | wanted)
    parents = {path: wanted.pop(path) for path in parents}
    copy = _Copy(writer, top, target, moves, source, wanted, existing, opened, parents)
    return await report_thread.run(copy.action)


async def _missing_parents(writer: Writer, target: str) -> dict[bytes, bytes]:
    """Return the records of the parents to create, from the top down. They get the ACL of the one that exists."""
    paths = [path.encode() for path in single.missing_parents(writer.tree.get, target, writer.bytes_max)]
    if not paths:
        return {}
    writer.check_parent(paths[0], acls.CREATE)
    try:
        acl = writer.as_stored(paths[0], await new_acls.acl_below(writer.client, parent_of(paths[0]).decode()))
    except new_acls.AclNeededError as error:
        raise ConflictError(
            f"{paths[0].decode()} needs an ACL of its own, because {error.reason}. Create it first"
        ) from None
    memory.borrow(len(paths) * (PLANNED_ZNODE_BYTES + COPIES * acls.expanded_bytes(acl)))
    return dict.fromkeys(paths, records_.make(b"", _PARENT_STAT, acl))


def _with_chosen_acls(
    writer: Writer, top: bytes, target: bytes, wanted: dict[bytes, bytes]
) -> tuple[dict[bytes, bytes], Mapping[bytes, int]]:
    """Return the copies with the ACLs that the user has chosen, and the openings that still need a choice."""
    # A copy beside its original is no more open below that parent than the original is, so it needs no choice.
    old_parents = {} if parent_of(target) == parent_of(top) else {parent_of(target): openings.UNKNOWN_PARENT}
    draft = Plan([RecordChange(path, None, wanted[path]) for path in sorted_in_steps(wanted)], [])
    chosen = actions.with_chosen_acls(draft, old_parents, writer.answers.acls, writer.tree, writer.access)
    return {path: record for path, _, record in chosen.changes if record is not None}, chosen.openings


@dataclass
class _Copy:
    """One copy or move. `wanted` is the source under its new paths, and `existing` is what the target has already."""

    writer: Writer
    top: str
    target: str
    moves: bool
    source: dict[bytes, bytes]
    wanted: dict[bytes, bytes]
    existing: dict[bytes, bytes]
    opened: Mapping[bytes, int]
    parents: dict[bytes, bytes]

    # --- planning ---------------------------------------------------------------------------------

    def action(self) -> Action:
        creates = self._plan_creates(self.parents | self.wanted, self.existing)._replace(openings=self.opened)
        planner.check_digests(creates)
        cautions = actions.public_below_closed(creates, self.writer.tree)
        deletes = Plan([], [])
        if self.moves:
            if creates.omissions:
                raise ConflictError(f"nothing was moved, because the copy would lack a value ({creates.omissions[0]})")
            deletes = planner.plan(RecordChange(path, record, None) for path, record in self.source.items())
            cautions += self._uses_of_admin(deletes)

        whole = _joined(creates, deletes)._replace(ephemerals=len(self.source) - len(self.wanted))
        executor.check_request_sizes(whole, self.writer.bytes_max)
        if self.existing:
            cautions += self._check_resumable(deletes)
        elif not self.parents:
            self.writer.check_parent(self.target.encode(), acls.CREATE)

        is_one_step = not self.existing and self._is_one_transaction(whole)
        if not self.moves:
            execute = partial(self._write_at_once if is_one_step else self._copy_in_steps, plan=creates)
        else:
            move = self._move_at_once if is_one_step else self._move_in_steps
            execute = partial(move, creates=creates, deletes=deletes)
        return Action(whole, execute, self._terms, cautions, may_be_atomic=is_one_step)

    def _terms(self) -> Iterator[Iterable[object]]:
        """Yield what the user agrees to by confirming the preview; see `Action.terms`."""
        yield self.top, self.target, self.moves, bool(self.existing)
        yield from ((path, own_acl(record)) for path, record in self.parents.items())
        yield from map(own_acl, self.wanted.values())

    @staticmethod
    def _plan_creates(wanted: dict[bytes, bytes], existing: dict[bytes, bytes]) -> Plan:
        return planner.plan(RecordChange(path, existing.get(path), wanted[path]) for path in sorted_in_steps(wanted))

    def _is_one_transaction(self, whole: Plan) -> bool:
        """Return whether one transaction does all the work, with no ACL or sequence counter left to set afterwards."""
        parents = (wanted for _, _, wanted in whole.changes if wanted is not None and children_ever(wanted))
        needs_no_temporary_entry = all(self.writer.may(_NEEDED_ON_PARENTS, own_acl(record)) for record in parents)
        schedule = scheduling.of(whole, self.writer.bytes_max, self.writer.answers.allowance.advance_max)
        return needs_no_temporary_entry and scheduling.is_atomic(whole, schedule)

    def _uses_of_admin(self, deletes: Plan) -> list[str]:
        """Return a caution if the move must change the source's ACLs to delete it. Raises NoAuthError if it may not."""
        guarded = []
        for step, path, may_change_acl in self.writer.denials(deletes):
            if not (may_change_acl and path.encode() in self.source):
                raise errors.NoAuthError(step.path)
            guarded.append(path.encode())
        caution = f"you may not delete below {preview.listed(guarded)}, so the move uses your admin permission there"
        return [caution] if guarded else []

    def _check_resumable(self, deletes: Plan) -> list[str]:
        """Raise NodeExistsError unless the target could be the result of an interrupted run. Return cautions."""
        error = errors.NodeExistsError(self.target)
        top = self.target.encode()
        is_older = czxid_of(self.existing[top]) <= czxid_of(self.wanted[top])  # A copy is newer than its source.
        if is_older:
            raise error
        # If the earlier run fitted into one transaction, it cannot have been left half done. Whether it fitted depends
        # on the values that the source had then. Either the source or the target may still have those values, so test
        # with both.
        sources = (self.existing | self.wanted, self.wanted | self.existing)
        if all(self._is_one_transaction(_joined(self._plan_creates(each, {}), deletes)) for each in sources):
            raise error

        surplus = [path for path in self.existing if path not in self.wanted]
        if differing := self._differences(surplus):
            advice = self._advice_to_keep_copy if self.moves and surplus else self._advice_to_drop_copy
            if any(stat_of(self.existing[path]).version for path in differing):
                advice = "Somebody has written to the copy since, so compare the two before you delete either"
            error.add_note(
                f"it differs from {self.top} at {preview.listed(differing)}. Choose another path, unless an"
                f" interrupted run has left it. In that case: {advice}"
            )
            raise error
        if not surplus:
            return []
        deleter = "The interrupted move or a consumer" if self.moves else "A consumer"
        return [f"only the copy has {preview.listed(surplus)}. {deleter} may have taken them from {self.top}"]

    def _differences(self, surplus: list[bytes]) -> list[bytes]:
        """Return the target's znodes that cannot be copies of the source's znodes.

        `surplus` lists the znodes that exist only at the target. A znode cannot be a copy if its value or ACL differs
        from the original's, or if it has more surplus children than were ever deleted from the original.
        """
        surplus_children = Counter(map(parent_of, surplus))
        differing = []
        for path, copied in self.existing.items():
            if (original := self.wanted.get(path)) is not None:
                deleted_children = children_ever(original) - stat_of(original).num_children
                if not planner.is_partly_restored(copied, original) or surplus_children[path] > deleted_children:
                    differing.append(path)
        return differing

    @property
    def _advice_to_drop_copy(self) -> str:
        return f"Stop the programs that write to {self.top}, delete the copy {self.target}, and run it again"

    @property
    def _advice_to_keep_copy(self) -> str:
        return (
            f"Do not delete {self.target}, which has znodes that {self.top} no longer has. Stop the programs that write"
            f" to {self.top}, export it, import that file to {self.target}, and only then delete {self.top}"
        )

    # --- writing ----------------------------------------------------------------------------------

    async def _copy_in_steps(self, client: Client, plan: Plan) -> Outcome:
        return await executor.execute(
            client, plan, bytes_max=self.writer.bytes_max, allowance=self.writer.answers.allowance
        )

    async def _write_at_once(self, client: Client, plan: Plan) -> Outcome:
        def explain(stop: Stop) -> str:
            if stop.is_refused:
                return stop.text()
            if self.moves:
                return f"either everything was moved, or nothing. Run it again, unless {self.top} is gone"
            return f"either everything was copied, or nothing. Run it again, unless {self.target} exists"

        bytes_max = self.writer.bytes_max
        return await executor.execute(
            client,
            plan,
            bytes_max=bytes_max,
            allowance=self.writer.answers.allowance,
            is_indivisible=True,
            explain=explain,
        )

    async def _move_at_once(self, client: Client, creates: Plan, deletes: Plan) -> Outcome:
        try:
            outcome = await self._write_at_once(client, _joined(creates, deletes))
        except (errors.BadVersionError, errors.NoNodeError, errors.NotEmptyError) as error:
            raise ConflictError(
                f"somebody has changed {error.path} meanwhile, so nothing was moved. Stop the programs that write to"
                f" {self.top}, and run it again"
            ) from error
        return self._report(outcome, outcome.already_gone)

    async def _move_in_steps(self, client: Client, creates: Plan, deletes: Plan) -> Outcome:
        copied = await self._copy_in_steps(client, creates)
        if copied.omissions:
            raise ConflictError(
                f"somebody has written to {self.target} meanwhile, so the copy is not exact ({copied.omissions[0]})."
                f" This run has deleted nothing from {self.top}. Compare the two before you delete either"
            )
        half_done = f"the copy is made, but some of {self.top} may be left. Run it again, unless {self.top} is gone"
        try:
            verified = await self._verify_source(client, deletes)
        except (errors.RequestError, errors.ClientError) as error:
            error.add_note(half_done)
            raise
        rest = await report_thread.run(planner.plan, verified)
        bytes_max = self.writer.bytes_max
        deleted = await executor.execute(client, rest, bytes_max=bytes_max, merges=True, explain=lambda _: half_done)
        taken = [*(change.path.decode() for change in verified if change.current is None), *deleted.already_gone]
        return self._report(deleted._replace(warnings=copied.warnings), taken)

    async def _verify_source(self, client: Client, deletes: Plan) -> list[RecordChange]:
        """Return the deletes with the source's current records. Raises ConflictError if the copy is out of date."""
        conflicts: list[planner.Omission] = []
        verified = await refreshing.verify_unchanged(client, deletes.changes, executor.RUN_AGAIN, conflicts)
        changed = [conflict.path.encode() for conflict in conflicts]
        changed += await report_thread.run(self._with_new_children, verified)
        if changed:
            is_source_whole = self.existing.keys() <= self.wanted.keys()
            raise ConflictError(
                f"somebody has changed {preview.listed(changed)} meanwhile, so the copy is out of date. This run has"
                f" deleted nothing. {self._advice_to_drop_copy if is_source_whole else self._advice_to_keep_copy}"
            )
        return verified

    def _with_new_children(self, verified: list[RecordChange]) -> list[bytes]:
        return [
            path
            for path, current, _ in verified
            if current and children_ever(current) != children_ever(self.source[path])
        ]

    def _report(self, outcome: Outcome, already_gone: Iterable[str]) -> Outcome:
        """Count the moved znodes, and say what the user has yet to do."""
        warnings = list(outcome.warnings)
        # Warn only about leaves. A parent may be a container, which the server deletes after its last child.
        taken = [path for path in map(str.encode, already_gone) if not stat_of(self.source[path]).num_children]
        if taken:
            warnings.append(
                f"somebody has deleted {preview.listed(taken)} meanwhile, but {self.target} still has the copies. If"
                " they are finished jobs, delete them there, or they will run twice"
            )
        if outcome.omissions:
            warnings.append(f"what is left of {self.top} is newer than its copy. {self._advice_to_keep_copy}")
        return outcome._replace(written=len(self.wanted) - len(outcome.omissions), warnings=warnings)


def _joined(first: Plan, second: Plan) -> Plan:
    return first._replace(changes=first.changes + second.changes, steps=first.steps + second.steps)


# --- reading ------------------------------------------------------------------------------------------


async def _read(client: Client, tree: TreeAt, top: str) -> dict[bytes, bytes]:
    """Read a subtree with the user's rights, and add each znode's kind from `tree`."""
    found: dict[bytes, bytes] = {}
    size = 0
    async with aclosing(_walk(client, tree, top)) as znodes:
        async for path, record in znodes:
            extras = records_.extras_of(tree.get(path.encode()) or record)
            found[path.encode()] = record
            if extras is not None:
                found[path.encode()] = records_.with_extras(record, extras._replace(acl=acl_of(record)))
            size += len(path) + len(record)
            if size > _COPIED_BYTES_MAX:
                raise ConflictError(
                    f"{top} holds more than {_COPIED_BYTES_MAX >> 20} MB; use `zkstore restore --subtree` for that"
                )
    return found


async def _walk(client: Client, tree: TreeAt, top: str) -> AsyncGenerator[tuple[str, bytes]]:
    """Yield a subtree's znodes, read with the user's rights. Raises HttpError if the server's memory limit is reached.

    Many reads are in flight at once, so memory is reserved before each znode is requested, based on its size in `tree`.
    """
    reserved_bytes: dict[str, int] = {}

    def reserve(path: str) -> None:
        reserved_bytes[path] = len(tree.get(path.encode()) or b"")
        memory.borrow(PLANNED_ZNODE_BYTES + COPIES * (len(path) + reserved_bytes[path]))

    reserve(top)
    async with aclosing(subtrees.read(client, top, on_found=reserve)) as znodes:
        async for path, record in znodes:
            memory.borrow(COPIES * max(0, len(record) - reserved_bytes.pop(path)))  # The znode may have grown since.
            yield path, record
