"""Runs a push against a server: it reads the znodes, plans, and sends one txn. After a race it starts again."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import Final, NamedTuple

import anyio

from zkstore import errors
from zkstore.client import new_acls, report_reading
from zkstore.client.client import Client
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.client.transaction import Transaction, request_bytes
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.fleets import Fleet
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.report_table import Subtree
from zkstore.deploy.formats.trials import Change
from zkstore.deploy.push import push_acls, push_plan, push_txn, stale_groups, tree_reading
from zkstore.deploy.push.push_fleets import PushFleets
from zkstore.deploy.push.push_plan import Choices, Content, Operation, Plan, Stamp, Verb
from zkstore.deploy.push.push_txn import Pusher, Txn
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.model.acl import Acl
from zkstore.model.text_paths import ancestors
from zkstore.restoring import pipelining

TXN_BYTES_MAX: Final = 1_000_000
"""A little less than a server's default `jute.maxbuffer`, so that Java's client can also read the largest file."""

ATTEMPTS_MAX: Final = 5
_OUTAGE_S_MAX: Final = 60
RACES: Final = (errors.BadVersionError, errors.NodeExistsError, errors.NoNodeError, errors.NotEmptyError)


class Push(NamedTuple):
    """What the user asks for. `acl` is for new znodes, or None for that of their parents.

    `closed` has the paths of the files that must not be published; see `local_folder`.
    """

    top: str
    wanted: Mapping[str, Content]
    choices: Choices = Choices()
    acl: tuple[Acl, ...] | None = None
    bytes_max: int = TXN_BYTES_MAX
    closed: frozenset[str] = frozenset()
    stamp: Stamp = Stamp()


class Prepared(NamedTuple):
    """A plan, who can read what it writes, and its txn, which must not be sent if the plan is refused."""

    plan: Plan
    access: push_acls.Access
    txn: Txn
    tree: PushedTree

    @property
    def replaced(self) -> PushedVersion | None:
        """The last push before this one."""
        return self.tree.last_push


type Guard = Callable[[Prepared], Awaitable[None]]
"""Sees each plan that is about to be committed, and may add refusals to it, or checks to its txn."""


async def run(
    client: Client,
    push: Push,
    *,
    applies: bool,
    unless: Callable[[Prepared], bool] = lambda _: False,
    guard: Guard | None = None,
) -> Prepared:
    """Plan a push. With `applies`, also commit it, if the plan is not refused and `unless` does not hold it back.

    Raises ClientError and RequestError.
    """
    topmost = (path for path in push.wanted if path == push.top or path.count("/") == 1)  # The others are below these.
    if reserved := next((path for path in topmost if tree_reading.is_reserved(client, path)), None):
        raise errors.ClientError(f"{reserved} belongs to the servers; push to another path")
    unanswered: Prepared | None = None
    with anyio.CancelScope() as outage:
        client.in_background(partial(cancel_in_long_outage, client, outage))
        for _ in range(ATTEMPTS_MAX):
            sent = None
            try:
                prepared = await _prepare(client, push)
                if unanswered and not (prepared.plan.writes or prepared.plan.is_refused):
                    return unanswered
                is_held_back = not applies or unless(prepared)
                if guard and prepared.plan.writes and not (prepared.plan.is_refused or is_held_back):
                    await guard(prepared)
                if prepared.plan.is_refused or is_held_back:
                    if unanswered:
                        prepared.plan.refusals.append("an earlier attempt got no reply, and may have been applied")
                    return prepared
                if not prepared.plan.writes:
                    return prepared
                sent = prepared
                await prepared.txn.transaction.commit()
                return prepared
            except RACES as error:
                failure = f"others kept changing the znodes ({error})"
            except TRANSIENT_ERRORS as error:
                unanswered = sent or unanswered
                failure = str(error)
    if outage.cancelled_caught:
        unanswered = sent or unanswered
        gave_up = _outage_error(client)
    else:
        gave_up = errors.ClientError(f"{ATTEMPTS_MAX} attempts failed: {failure}")
    if unanswered:
        gave_up.add_note("the txn got no reply; to see whether it was applied, run this again without --apply")
        gave_up.add_note(f"it has {size_hint(unanswered.txn.transaction)}")
    raise gave_up


def size_hint(unanswered: Transaction) -> str:
    """Name the usual reason why a txn gets no reply again and again."""
    return f"{request_bytes(unanswered):,} bytes; a server closes the connection if that exceeds its jute.maxbuffer"


def changes_of(push: Push, prepared: Prepared) -> dict[str, Change]:
    """Return the writes that change what a follower has. A folder's new listing is none."""
    return push_plan.changes_of(push.wanted, prepared.tree, prepared.plan)


def fleets_of(push: Push, prepared: Prepared) -> PushFleets:
    return PushFleets(prepared.tree, push.stamp.group, push.stamp.wait)


def needed_fleets(push: Push, prepared: Prepared) -> set[Fleet]:
    """Return the fleets whose hosts must be there before a plan is written."""
    return fleets_of(push, prepared).needed(changes_of(push, prepared))


def covered_fleets(push: Push, prepared: Prepared) -> set[Fleet]:
    """Return the fleets of all pushed files, changed or not. An earlier push may be about to change any of them."""
    folders = [path for path, content in push.wanted.items() if not isinstance(content, bytes)]
    return fleets_of(push, prepared).covered([*folders, *changes_of(push, prepared)])


async def read_subtree(client: Client, push: Push) -> Subtree:
    """Read what the hosts must have applied. Raises ClientError."""
    tree, excluded = PushedTree(push.top), push.choices.excluded
    await tree_reading.read(client, tree, lambda path: path not in excluded and not tree.is_listed_file(path))
    if push.top not in tree.znodes:
        raise errors.ClientError(f"{push.top} was deleted after the push")
    skipped = [*tree.unreadable, *(path for path in tree.znodes if path in excluded)]
    return report_reading.subtree_of(client, push.top, tree.znodes, skipped)


@asynccontextmanager
async def failing_in_long_outage(client: Client) -> AsyncIterator[None]:
    """Raise ClientError from a block of reads once the client has had no server for a minute."""
    with anyio.CancelScope() as outage:
        client.in_background(partial(cancel_in_long_outage, client, outage))
        yield
    if outage.cancelled_caught:
        raise _outage_error(client)


def _outage_error(client: Client) -> errors.ClientError:
    return errors.ClientError(f"no server has answered for {_OUTAGE_S_MAX} s ({client.failure})")


async def cancel_in_long_outage(client: Client, scope: anyio.CancelScope) -> None:
    """Cancel `scope` once the client has been disconnected for `_OUTAGE_S_MAX`.

    Requests wait for a connection for ever, and a push that comes back much later would replace newer ones.
    """
    async for state in client.states():
        scope.deadline = math.inf if state.is_connected else min(scope.deadline, anyio.current_time() + _OUTAGE_S_MAX)


async def _prepare(client: Client, push: Push) -> Prepared:
    tree = PushedTree(push.top, has_listings=push.choices.has_listings)
    await tree_reading.read(client, tree, partial(push_plan.needs_children, push.wanted, tree, push.choices))
    tree.above = await report_reading.read_each(client, ancestors(push.top))
    for path, (data, _) in tree.above.items():  # A later format may name hosts that this release would overlook.
        listing.parse_to_rewrite(path, data)
    await _require_same_listings(client, tree)
    plan = await _plan_without_stale_groups(client, push, tree)
    if push.top not in tree.znodes:
        plan.steps[:0] = [
            Operation(Verb.CREATE, path, None) for path in await new_acls.missing_parents(client, push.top)
        ]

    files = {path for path, content in push.wanted.items() if isinstance(content, bytes)}
    access = await push_acls.decide(client, plan.steps, push.acl, files=files, closed=push.closed)
    plan.refusals += access.refusals
    if access.refusals or not (plan.writes or _names_another_fleet(push, tree)):
        return Prepared(plan, access, Txn(client.transaction()), tree)

    shared = [path for path in (*tree.znodes, *access.acls) if path in files and path in push.choices.shared]
    plan.refusals += await push_acls.digest_refusals(client, plan.steps, shared, access.acls)

    pusher = await Pusher.of(client)
    # Listing 1 protects no file after a restore. But no upgrade may fail a push that can do without it.
    upgraded = await _with_upgrades(client, plan, pusher)
    for steps in (upgraded, plan.steps):
        txn = push_txn.build(client, steps, access.acls, pusher)
        if (size := txn.size()) <= push.bytes_max:
            plan.steps = steps
            return Prepared(plan, access, txn, tree)
    logins = " with your logins in place of each `auth`" if txn.login_bytes else ""
    plan.refusals.append(
        f"the txn would have {size:,} bytes{logins}, and the limit is {push.bytes_max:,}; push fewer changes at once,"
        " or raise --max-bytes up to the servers' jute.maxbuffer"
    )
    return Prepared(plan, access, txn, tree)


async def _plan_without_stale_groups(client: Client, push: Push, tree: PushedTree) -> Plan:
    """Plan again until no stale group turns up (see `stale_groups`). One may hide another one, further up."""
    while True:
        plan = _plan(push, tree)
        fleets = PushFleets(tree, push.stamp.group, push.stamp.wait)
        stale = await stale_groups.find(client, push.top, fleets, push_plan.changes_of(push.wanted, tree, plan))
        if not stale:
            return plan
        tree.stale |= stale


def _plan(push: Push, tree: PushedTree) -> Plan:
    plan = push_plan.plan(push.wanted, tree, push.choices, push.stamp)
    if push_plan.changes_of(push.wanted, tree, plan) or (last := tree.last_push) is None:
        return plan
    # The files remain those of the last push, so a write of listings alone keeps its name, unless it is given one.
    stamp = push.stamp._replace(label=push.stamp.label or last.label)
    if not stamp.is_forced:  # A new time makes an equal edit final for the hosts that went back from it, untried.
        stamp = stamp._replace(time_ms=last.time_ms)
    return push_plan.plan(push.wanted, tree, push.choices, stamp)


def _names_another_fleet(push: Push, tree: PushedTree) -> bool:
    return PushFleets(tree, push.stamp.group, push.stamp.wait).changes_listing


async def _with_upgrades(client: Client, plan: Plan, pusher: Pusher) -> list[Operation]:
    """Return the plan's steps, with the upgrade of each listing that the pusher may write."""
    answers = pipelining.pipelined(list(plan.upgrades), client.get_acl)
    allowed = {path: plan.upgrades[path] async for path, (acl, _) in answers if pusher.may_write(acl)}
    return [allowed.get(step.path, step) for step in plan.steps]


async def _require_same_listings(client: Client, tree: PushedTree) -> None:
    """Raise BadVersionError if another push came during the read. Its files would look like a program's writes."""
    # A folder and its children are read one after the other. A program's own subtrees are not read at all.
    async with aclosing(pipelining.pipelined(tree.opened, client.get)) as answers:
        async for path, (data, stat) in answers:
            if listing.is_listing(data) and stat.mzxid != tree.znodes[path].stat.mzxid:
                raise errors.BadVersionError(path)
