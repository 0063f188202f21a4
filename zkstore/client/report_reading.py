"""Reads a subtree and a group, and has `deploy.formats.report_table` judge them. This needs only the right to read.

The arguments are the client's paths. The tables have the servers' paths, which include any chroot.
"""

import math
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress

import anyio

from zkstore.client.client import Client
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import Znode
from zkstore.client.recipes.mirror_sources import Notifier
from zkstore.client.recipes.protected import children_or_empty
from zkstore.deploy.formats import report_table, trials
from zkstore.deploy.formats.fleets import Fleet, Fleets
from zkstore.deploy.formats.pushed_versions import Znodes
from zkstore.deploy.formats.report_table import Arrival, Group, Patience, Progress, Subtree, Table
from zkstore.deploy.formats.reports import Report
from zkstore.errors import ClientError, NoAuthError, NoNodeError
from zkstore.model.text_paths import ancestors, parent_of


async def read_each(client: Client, paths: Iterable[str]) -> dict[str, Znode]:
    """Return those of some znodes that exist and are readable."""
    found: dict[str, Znode] = {}
    for path in paths:
        found |= await _read_if_possible(client, path)
    return found


async def remembered_fleet(client: Client, path: str) -> Fleet | None:
    """Return the fleet that the readable listings at and above `path` remember."""
    return Fleets(await read_each(client, (path, *ancestors(path)))).at(path)


def group_of(client: Client, fleet: Fleet) -> str:
    """Return a fleet's group as the client names it. Raises ClientError if it is outside the client's chroot."""
    if not client._chroot.contains(fleet.group.encode()):
        raise ClientError(f"the hosts of {fleet.path} report in {fleet.group}, outside the chroot; connect without it")
    return client._chroot.to_user(fleet.group.encode())


async def read_table(client: Client, path: str, group: str) -> Table:
    """Judge the hosts of `path` once. While one is late, this takes up to `hosts.GRACE_S`. Raises as `watch` does."""
    async with watch(client, path, group) as tables:
        table = await anext(tables)
        with anyio.move_on_after(report_table.GRACE_S):
            while any(row.progress is Progress.LATE and not row.is_in_trial for row in table.rows):
                table = await anext(tables)
            return table
        return await tables.judge()


@asynccontextmanager
async def watch(client: Client, path: str, group: str) -> AsyncIterator[LiveTables]:
    """Follow the hosts of `path`. It and `group` need not exist. Raises NoAuthError if one of them is unreadable.

    async with watch(client, "/shop", "/hosts") as tables:
        async for table in tables:
            show(table.lines())
    """
    async with client.mirror(path) as tree, _mirror_of_group(client, group) as targets:
        # One notifier for both, so that a single task can wait for either without a task group.
        tree._moved = targets._moved = Notifier()
        await tree.sync()
        await targets.sync()
        yield LiveTables(client, tree, targets)


class LiveTables:
    """Iterates over the table of a subtree's hosts: the present one, and then the newest whenever it differs.

    A slow reader skips tables. Cancelling a wait for the next one loses nothing.
    """

    def __init__(self, client: Client, tree: Mirror, targets: Mirror) -> None:
        self._client = client
        self._tree = tree
        self._targets = targets
        self._patience = Patience()
        self._judged: tuple[dict[str, Znode], dict[str, Znode]] = ({}, {})
        self._subtree: Subtree | None = None
        self._group: Group | None = None
        self._last: Table | None = None

    def __aiter__(self) -> LiveTables:
        return self

    async def __anext__(self) -> Table:
        while (table := await self.judge()) == self._last:
            with anyio.CancelScope(deadline=self._patience.next_due_s or math.inf):
                while self._judged == (self._tree._znodes, self._targets._znodes):
                    self._tree._check_open()
                    self._targets._check_open()
                    await self._tree._moved.wait()
        self._last = table
        return table

    async def judge(self) -> Table:
        """Return the present table."""
        tree, targets = self._tree.snapshot(), self._targets.snapshot()
        subtree = self._subtree
        if subtree is None or tree != self._judged[0]:
            path = self._tree.path
            above = await _read_if_possible(self._client, parent_of(path))
            subtree = subtree_of(self._client, path, above | tree, await self._client.retry(self._tree.unreadable))
        self._group = (await _group_of(self._client, self._targets.path, targets)).after(self._group)
        table = subtree.judge(self._group)
        self._subtree, self._judged = subtree, (tree, targets)
        return self._patience.apply(table, anyio.current_time())


def subtree_of(client: Client, top: str, znodes: Znodes, skipped: list[str]) -> Subtree:
    """Make a `Subtree` from the client's paths."""
    on_server = [_on_server(client, path) for path in skipped]
    return Subtree(_on_server(client, top), _by_server_paths(client, znodes), on_server)


async def wait_for_arrival(client: Client, subtree: Subtree, group: str, count: int, timeout_s: float) -> Arrival:
    """Wait until it is final whether at least `count` targets have applied `subtree`, or the time is over."""
    arrival = Arrival(late=[f"{group} could not be read in time"])
    with anyio.move_on_after(timeout_s):
        async with watch_group(client, group) as live:
            while not (arrival := _arrival_of(client, subtree.judge(live.now))).is_final(count):
                await live.wait()
    return arrival


def _arrival_of(client: Client, table: Table) -> Arrival:
    """Name the group and its reports as the user has, without the chroot."""
    if not client._chroot.prefix:
        return table.arrival()
    to_user = client._chroot.to_user
    rows, unrelated = (
        [row._replace(znode=to_user(row.znode.encode())) for row in some] for some in (table.rows, table.unrelated)
    )
    return Table(to_user(table.group.encode()), rows, unrelated, table.unreadable_count).arrival()


@asynccontextmanager
async def watch_group(client: Client, group: str) -> AsyncIterator[LiveGroup]:
    """Follow a group, which need not exist. Raises NoAuthError if it is unreadable."""
    async with _mirror_of_group(client, group) as mirror:
        live = LiveGroup(client, mirror)
        await live.sync()
        yield live


class LiveGroup:
    """A group with its trials. `now` and its `targets` change only in `sync` and `wait`, which may be cancelled."""

    def __init__(self, client: Client, mirror: Mirror) -> None:
        self._client = client
        self._mirror = mirror
        self.now = Group(_on_server(client, mirror.path), {})
        self.targets: dict[str, Report] = {}
        self._seen: dict[str, Znode] = {}
        self._is_woken = False

    async def sync(self) -> None:
        """Catch up with all that was committed before this call."""
        await self._mirror.sync()
        await self._look()

    async def wait(self) -> None:
        """Wait until the group has changed, or `wake` was called."""
        while self._seen == self._mirror._znodes and not self._is_woken:
            self._mirror._check_open()
            await self._mirror._moved.wait()
        self._is_woken = False
        await self._look()

    def wake(self) -> None:
        """End the present or the next `wait`."""
        self._is_woken = True
        self._mirror._moved.notify()

    async def _look(self) -> None:
        znodes = self._mirror.snapshot()
        self.now = (await _group_of(self._client, self._mirror.path, znodes)).after(self.now)
        self._seen, self.targets = znodes, self.now.targets()


def _mirror_of_group(client: Client, path: str) -> Mirror:
    return client.mirror(path)._down_to(2)  # The reports are children, and the znodes of trials are grandchildren.


async def _group_of(client: Client, path: str, znodes: Znodes) -> Group:
    group = Group(_on_server(client, path), _by_server_paths(client, znodes))
    place = trials.place_of(path)
    if group.unreadable_count() and place not in znodes:
        names = await client.retry(children_or_empty, client, path)
        return group._replace(hides_trials=place.rpartition("/")[2] in names)
    return group


async def _read_if_possible(client: Client, path: str) -> dict[str, Znode]:
    with suppress(NoNodeError, NoAuthError):
        return {path: Znode(*await client.retry(client.get, path))}
    return {}


def _on_server(client: Client, path: str) -> str:
    return client._chroot.to_server(path).decode()


def _by_server_paths(client: Client, znodes: Znodes) -> Znodes:
    return {_on_server(client, path): znode for path, znode in znodes.items()} if client._chroot.prefix else znodes
