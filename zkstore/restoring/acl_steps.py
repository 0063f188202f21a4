"""Changes ACLs before and after a plan's transactions, which cannot change an ACL themselves.

While a znode is written, it has an interim ACL, which grants only what both its old and its new ACL grant. So the old
ACL's readers gain no access to the new value, nor the new ACL's readers to the old value, even if the run is
interrupted. If the interim ACL would refuse the writes, it gets a temporary entry for the writer. The writer gains
nothing by that: it either creates the znode, or may change its ACL anyway.

To "open" a znode is to give it that interim ACL, and to "finish" it is to set its final one. This is unrelated to the
"open ACL", which allows everything to everybody. A goal is the value that a znode's sequence counter must reach. A new
queue, or another new parent, is unfinished until its counter has reached the goal. Until then its ACL withholds the
CREATE permission from other clients; see `counters`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, KeysView, Mapping
from contextlib import suppress
from functools import cache
from itertools import groupby
from typing import Final, NamedTuple

import anyio.to_thread

from zkstore import errors
from zkstore.client.client import Client
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat, children_created
from zkstore.model.text_paths import parent_of
from zkstore.restoring import counters, interim_acls, logins, permissions, pipelining
from zkstore.restoring.inherited_acls import InheritedAcls
from zkstore.restoring.planner import Omission, Plan, RecordChange, StepVerb, SubtreeWrite, own_acl

# Advancing a sequence counter reads the znode's Stat, and creates and deletes children.
_NEEDED_TO_ADVANCE: Final = acls.READ | acls.CREATE | acls.DELETE


class _AclWrite(NamedTuple):
    """An ACL to set if the znode's ACL version still equals `version`. None matches any version."""

    acl: tuple[Acl, ...]
    version: int | None


class AclSteps:
    """The ACLs of one run: call `open` before its transactions, and `close` or `roll_back` after them."""

    def __init__(self, client: Client, plan: Plan, goals: Mapping[str, counters.Goal]) -> None:
        self._client = client
        self._plan = plan
        self._goals = goals
        self._rights = logins.Rights(identities=())
        self._is_allowed = cache(lambda acl, perms: self._rights.allow(acl, perms))
        # The permissions that the run needs on each znode.
        self._needs: defaultdict[str, int] = defaultdict(int)
        self._parents_of_needs: set[str] = set()
        # For each znode with a goal, how many steps still need a permission on it. A closed queue's gap counts too.
        self._steps_left: Counter[str] = Counter()
        self._omissions: list[Omission] = []
        # The ACLs that are yet to be set by `finish` or `close`.
        self._final = {
            step.path: _AclWrite(step.acl, step.version) for step in plan.steps if step.verb is StepVerb.SET_ACL
        }
        # The ACLs that `roll_back` sets.
        self._original: dict[str, _AclWrite] = {}
        # The existing znodes that grant less during the run than before it.
        self._narrowed: set[str] = set()
        # The new znodes whose own ACL would refuse the writes, and which therefore get the temporary entry.
        self._created_with_entry: set[str] = set()
        # The existing znodes that are empty, and whose value and ACL have never been changed.
        self._blank: set[str] = set()
        self._inherited = InheritedAcls(client)
        self._has_login = False
        self.expects_refusal = False
        """Whether an ACL seems to forbid a step. It turns False once the server has allowed all such steps."""
        self.interim: set[str] = set()
        """The znodes that may have neither their old nor their new ACL."""
        self.closed_queues: set[str] = set()
        """The queues whose ACLs withhold the CREATE permission."""

    @property
    def unfinished(self) -> KeysView[str]:
        """The znodes that are yet to get their final ACLs."""
        return self._final.keys()

    @property
    def are_untouched(self) -> bool:
        """Whether every existing znode surely has the ACL that it would have without this run."""
        return not (self._original or self.interim or self._inherited.has_changed_acls)

    async def open(self, *, may_inherit: bool) -> None:
        """Give the existing znodes the ACLs under which they are written."""
        guarded = await anyio.to_thread.run_sync(self._find_guarded)
        self._rights = await logins.rights_of(self._client)
        await self._require_permissions()
        if may_inherit:
            await self._inherited.clean_up_after_earlier_runs(self._plan, self._rights)

        for name, current, _ in self._plan.changes:
            # An interrupted run may have left an interim ACL on this znode.
            if current is not None and name.decode() in self._final:
                self._inherited.track_if_interim(name.decode(), acl_of(current), None)

        existing = []
        for change in guarded:
            path = change.path.decode()
            if change.current is None:
                if change.wanted is not None and not self._is_allowed(own_acl(change.wanted), self._needs[path]):
                    self._created_with_entry.add(path)
            elif path in self._final or not self._is_allowed(acl_of(change.current), self._needs[path]):
                existing.append(path)
        if existing:
            await self._ensure_login()
        async for _ in pipelining.pipelined(existing, self._open_existing):
            pass

    async def _require_permissions(self) -> None:
        for step in await permissions.doubtful_steps(self._client, self._plan, self._rights):
            self.expects_refusal = True
            await permissions.ask_server(self._client, step)
        self.expects_refusal = False

    def _find_guarded(self) -> list[RecordChange]:
        """Record which permissions the writes need on each znode.

        Return the changes of the znodes that need a permission, unless their old and new ACLs are both open.
        """
        for step, path, perm in permissions.needs_of(self._plan):
            if step.verb is not StepVerb.SET_ACL:
                self._needs[path] |= perm
                if path in self._goals:
                    self._steps_left[path] += 1
        for path in self._goals:
            self._needs[path] |= _NEEDED_TO_ADVANCE
        self._parents_of_needs = set(map(parent_of, [*self._needs, *self._final]))
        return [each for each in self._plan.changes if each.path.decode() in self._needs and not stays_open(each)]

    async def _ensure_login(self) -> None:
        if not self._has_login:
            records = (each.wanted or each.current for each in self._plan.changes)
            await logins.ensure_login(self._client, filter(None, records))
            self._has_login = True

    async def _open_existing(self, path: str) -> None:
        try:
            live_acl, stat = await self._client.get_acl(path)
        except errors.NoNodeError:
            return  # The writes to this znode will report that it is missing.

        old_acl = interim_acls.lasting(live_acl)  # without the temporary entries of an interrupted run
        planned = self._final.get(path)
        if planned is None and not self._is_allowed(live_acl, acls.ADMIN):
            return  # This client cannot change the ACL, so the server allows or refuses the writes.
        if planned is not None and planned.version not in (None, stat.aversion):
            raise errors.BadVersionError(path, reason="its ACL was changed meanwhile")

        new_acl = old_acl if planned is None else planned.acl
        acl = interim_acls.common(old_acl, new_acl)
        if acl != old_acl:
            self._narrowed.add(path)
        if stat.version == stat.aversion == stat.data_length == 0:
            self._blank.add(path)
        if interim_acls.withholds_create(live_acl):  # An interrupted run has left this queue unfinished.
            acl = interim_acls.without_create(acl)
            self._note_closed(path, children_created(stat.cversion, stat.num_children))
        # The writer must stay able to finish or roll back. A narrowed ACL can seem to allow that and still lock the
        # writer out, because a digest entry may have the writer's user name but a different password.
        may_shut_out = path in self._narrowed and not self._rights.is_super
        if may_shut_out or not self._is_allowed(acl, self._needs[path] | acls.READ | acls.ADMIN):
            acl = (*acl, interim_acls.WRITER_ENTRY)
        if acl not in (old_acl, new_acl):
            self.interim.add(path)

        # The znode itself may have inherited an interim entry during this run.
        self._inherited.track_if_interim(path, live_acl, None)
        self._inherited.track_if_interim(path, acl, children_created(stat.cversion, stat.num_children))
        version = stat.aversion
        if acl != live_acl:
            version += 1
            # Record this before the request, which may be applied even if its reply is lost.
            self._original[path] = _AclWrite(live_acl, version)
            try:
                stat = await self._client.set_acl(path, acl, version=stat.aversion)
            except errors.RequestError as error:
                del self._original[path]
                self.interim.discard(path)
                if isinstance(error, errors.NoNodeError):
                    return
                raise

        self._final[path] = _AclWrite(new_acl, version)
        if acl == new_acl:
            del self._final[path]
            self._inherited.on_lasting_acl_set(path, stat)

    async def adjust(self, transaction: list[SubtreeWrite]) -> list[SubtreeWrite]:
        """Return the transaction with interim ACLs for the new znodes that need one."""
        queues = counters.unfinished_queues(transaction, self._goals)
        if not queues and not self._created_with_entry:
            return transaction
        await self._ensure_login()
        return [self._with_interim_acl(step, is_unfinished_queue=step.path in queues) for step in transaction]

    def _with_interim_acl(self, step: SubtreeWrite, *, is_unfinished_queue: bool) -> SubtreeWrite:
        if step.verb is not StepVerb.CREATE or not (is_unfinished_queue or step.path in self._created_with_entry):
            return step
        self.interim.add(step.path)
        acl = interim_acls.without_create(step.acl) if is_unfinished_queue else step.acl
        return step._replace(acl=acl if self._rights.is_super else (*acl, interim_acls.WRITER_ENTRY))

    def _note_closed(self, path: str, counter: int) -> None:
        if goal := self._goals.get(path):
            self.closed_queues.add(path)
            self._steps_left[path] += goal.distance_from(counter + goal.children)

    def on_committed(self, planned: list[SubtreeWrite], sent: list[SubtreeWrite]) -> list[str]:
        """Note the znodes that were created with an interim ACL. Return the closed queues that are now complete."""
        complete = []
        for step, adjusted in zip(planned, sent, strict=False):
            if adjusted is not step:
                self._final[step.path] = _AclWrite(step.acl, version=0)
                self._inherited.track_if_interim(step.path, adjusted.acl, children_before=0)
                if interim_acls.withholds_create(adjusted.acl):
                    self._note_closed(step.path, counter=0)
            if step.verb is StepVerb.CREATE:
                self._inherited.on_created(step.path)
            if self.closed_queues and (path := permissions.deciding_path(step)) in self.closed_queues:
                self._steps_left[path] -= 1
                if not self._steps_left[path]:
                    complete.append(path)
        return complete

    async def set_early(self, step: SubtreeWrite) -> None:
        """Take a SET_ACL step that was not in the plan, before its znode is written."""
        self._final[step.path] = _AclWrite(step.acl, step.version)
        self._needs[step.path] |= acls.WRITE
        self._steps_left[step.path] += 1
        await self._ensure_login()
        await self._open_existing(step.path)

    def keep_old_acl(self, path: str) -> None:
        """Let a znode end with its old ACL, because it holds another client's value and not the planned one."""
        self._final.pop(path, None)
        if original := self._original.get(path):
            self._final[path] = original._replace(acl=interim_acls.lasting(original.acl))

    async def finish(self, paths: Iterable[str]) -> None:
        """Set the final ACLs of znodes that the run has no more steps for.

        An ACL that would hide other work below its znode waits for `close`. A later run could not find that work.
        """

        def hides_work(path: str) -> bool:
            return path in self._parents_of_needs and not self._is_allowed(self._final[path].acl, acls.READ)

        await self._set_final([path for path in paths if path in self._final and not hides_work(path)])

    async def _set_final(self, paths: list[str]) -> None:
        """Set final ACLs. Children come first, so that a later run can reach what an interruption leaves."""
        for _, level in groupby(sorted(paths, key=_depth, reverse=True), _depth):
            results = pipelining.pipelined(list(level), lambda path: self._set(path, self._final[path]))
            async for path, is_set in results:
                del self._final[path]
                self._original.pop(path, None)
                self.closed_queues.discard(path)
                if not is_set:
                    self._omissions.append(Omission(path, "its ACL was changed meanwhile, and stays as it is"))
            await self._inherited.clean_up()

    async def close(self) -> list[Omission]:
        """Set every ACL to what the plan says.

        Return an omission for each znode whose ACL another client has changed meanwhile, or whose children could not be
        checked for inherited entries.
        """
        await self._set_final(list(self._final))
        await self._inherited.clean_up()
        return self._omissions + self._inherited.omissions

    async def roll_back(self, *, has_written: bool, is_refused: bool) -> None:
        """Give existing znodes their old ACLs back after a failure, unless that could expose a new value."""
        keeping_interim_acl = self._narrowed
        if not has_written:
            self.interim &= self._original.keys()
            # The user finishes an interrupted run by running it again. `planner.merge` then gives a blank znode the
            # planned ACL, unless the znode's ACL was changed. It would mistake a rollback for another user's change,
            # and keep the wider ACL. So a narrowed blank znode is rolled back only if the server refused the run.
            keeping_interim_acl = set() if is_refused else self._narrowed & self._blank
        paths = [path for path in self._original if path not in keeping_interim_acl]

        async def put_back(path: str) -> None:
            original = self._original[path]
            with suppress(errors.RequestError):  # The znode may have its final ACL already, which can forbid this.
                if await self._set(path, original):
                    del self._original[path]
            if original.acl != interim_acls.lasting(original.acl):
                self.interim.add(path)

        with suppress(errors.ClientError):
            async for _ in pipelining.pipelined(paths, put_back):
                pass
            await self._inherited.clean_up()

    async def _set(self, path: str, write: _AclWrite) -> bool:
        """Set a znode's ACL. Return False if the current ACL does not have the expected version."""
        await self._inherited.before_lasting_acl(path, stays_readable=self._is_allowed(write.acl, acls.READ))
        try:
            self._inherited.on_lasting_acl_set(path, await _send(self._client, path, write))
        except errors.NoNodeError:  # The plan has deleted it, or it was a container or a TTL znode.
            pass
        except errors.BadVersionError:
            return False
        self.interim.discard(path)
        return True


async def _send(client: Client, path: str, write: _AclWrite) -> Stat:
    """Set an ACL. Like a transaction, this outlasts a lost connection, so that an election does not end the run."""
    version = -1 if write.version is None else write.version
    try:
        return await client.set_acl(path, write.acl, version=version)
    except errors.ConnectionLossError as loss:
        await client.sync()
        try:
            acl, stat = await client.get_acl(path)
        except errors.NoAuthError:
            raise loss from None
    stored = acls.OPEN_ACL if write.acl == acls.EXPLICIT_OPEN_ACL else write.acl
    if stat.aversion != version and (acl == stored or acls.may_be_redacted(acl, stored)):
        return stat
    return await client.set_acl(path, write.acl, version=version)


def _depth(path: str) -> int:
    return path.rstrip("/").count("/")


def stays_open(change: RecordChange) -> bool:
    """Return whether the znode has the open ACL whenever it exists."""
    _, current, wanted = change
    return (current is None or acl_of(current) == acls.OPEN_ACL) and (wanted is None or acl_of(wanted) == acls.OPEN_ACL)
