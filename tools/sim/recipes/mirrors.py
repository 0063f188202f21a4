"""Programs that change a subtree, programs that mirror it, and the checker that knows its every state."""

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

import trio

from tools.sim.recipes.program import TRANSIENT_ERRORS, Interrupt, Program, ProgramContext, ProgramError
from zkstore.client import Client
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import Change, ChangeKind, Znode
from zkstore.errors import NoChildrenForEphemeralsError, NodeExistsError, NoNodeError, NotEmptyError
from zkstore.model import record as records
from zkstore.model.paths import is_at_or_below
from zkstore.model.txns import Txn, paths_of
from zkstore.protocol.mirror import DETECTION_PATH

type Versions = dict[str, tuple[bytes | None, int, int]]
"""The data, czxid and mzxid of each znode, which is what a mirror's changes report."""

_TOP: Final = "/services"
_PATHS: Final = tuple(_TOP + below for below in ("", "/a", "/b", "/c", "/a/x", "/a/y"))
_WRITERS: Final = 2
_REFUSED: Final = (NoNodeError, NodeExistsError, NotEmptyError, NoChildrenForEphemeralsError)


def versions_of(znodes: Mapping[str, Znode]) -> Versions:
    """Reduce znodes to their `Versions`."""
    return {path: (data, stat.czxid, stat.mzxid) for path, (data, stat) in znodes.items()}


class MirrorWorkload:
    """A `RecipeWorkload` of writers and mirrors of one subtree."""

    def __init__(self, context: ProgramContext) -> None:
        self.context = context
        self._writers = [SubtreeWriter(context, f"writer{number}") for number in range(_WRITERS)]
        mirrors = [MirrorReader(self, number) for number in range(max(1, context.case.clients - _WRITERS + 1))]
        self.programs: list[Program] = [*self._writers, *mirrors]
        self._zxids = [-1]
        self._states: list[dict[str, Znode]] = [{}]

    @property
    def is_final(self) -> bool:
        """Whether the writers have finished."""
        return all(writer.has_finished for writer in self._writers)

    def at(self, zxid: int) -> dict[str, Znode]:
        """Return the subtree as of `zxid`."""
        return self._states[bisect_right(self._zxids, zxid) - 1]

    def changed_before(self, zxid: int) -> int:
        """Return the zxid of the last change before `zxid`."""
        return self._zxids[bisect_right(self._zxids, zxid - 1) - 1]

    def committed(self, zxid: int, txn: Txn) -> None:
        """Record the subtree's new state if the txn touched it."""
        if any(is_at_or_below(path, _TOP.encode()) for path in paths_of(txn)):
            self.context.trace_line(f"{type(txn).__name__} of {b', '.join(paths_of(txn)).decode()} at {zxid:#x}")
            found = {path: self.context.tree.records.get(path.encode()) for path in _PATHS}
            self._zxids.append(zxid)
            self._states.append(
                {path: Znode(records.data_of(each), records.stat_of(each)) for path, each in found.items() if each}
            )

    def unfinished(self) -> Iterator[tuple[str, str]]:
        for program in self.programs:
            if not program.has_finished:
                yield "turn at last", f"{program.name} has not caught up"
            elif tasks := program.recipe_tasks():
                yield "nothing left", f"{program.name} has finished, and still has the tasks {tasks}"


class SubtreeWriter(Program):
    """Creates, sets, deletes and recreates a few znodes."""

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while not self.context.is_resting:
            await self.think()
            with suppress(*_REFUSED, *TRANSIENT_ERRORS):
                await self._write(client)

    async def _write(self, client: Client) -> None:
        random = self.random
        path, data, chance = random.choice(_PATHS), random.randbytes(2).hex().encode(), random.random()
        if await client.exists(path) is None:
            await client.ensure_path(path.rpartition("/")[0] or "/")
            await client.create(path, data, ephemeral=chance < 0.2 and path != _TOP)
        elif chance < 0.35:
            await client.set(path, data)
        elif chance < 0.7:
            await client.transaction().delete(path).create(path, data).commit()
        else:
            await client.delete(path)


class MirrorReader(Program):
    """Keeps a mirror and reads its changes. Every second one sees servers without change streams, like Apache's."""

    def __init__(self, subtree: MirrorWorkload, number: int) -> None:
        super().__init__(subtree.context, f"mirror{number}")
        self._subtree = subtree
        self._has_streams = number % 2 == 0
        if not self._has_streams:
            self.uplink.rewrite = lambda data: data.replace(DETECTION_PATH, b"/".ljust(len(DETECTION_PATH), b"x"))

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while True:
            with self.cancelled_at_any_step(0.4), suppress(ProgramError, Interrupt):
                async with client.mirror(_TOP) as mirror:
                    await self.misbehave()
                    async with trio.open_nursery() as nursery:
                        reported: Versions = {}
                        nursery.start_soon(self._read, mirror, reported)
                        await self._check_until_caught_up(mirror, reported)
                        nursery.cancel_scope.cancel()
                return

    async def _check_until_caught_up(self, mirror: Mirror, reported: Versions) -> None:
        """Keep checking the mirror. Return when the writers are done, and the mirror and its reader have caught up."""
        context, zxid = self.context, mirror.zxid
        while True:
            await self.think()
            if not context.is_calm and self.random.random() < 0.1:
                zxid = max(zxid, self._subtree.changed_before(context.tree.zxid + 1))
                await mirror.sync()
            context.check("true copy", mirror.zxid >= zxid, f"{self.name} is as of {mirror.zxid:#x}, before {zxid:#x}")
            zxid, has = mirror.zxid, mirror.snapshot()
            if mirror.is_of_one_moment:
                was = self._subtree.at(zxid)
                context.check("true copy", has == was, f"{self.name} has {has} as of {zxid:#x}, and it was {was}")
            if self._subtree.is_final and has == self._subtree.at(context.tree.zxid) and reported == versions_of(has):
                return

    async def _read(self, mirror: Mirror, reported: Versions) -> None:
        subtree, zxid = self._subtree, mirror.zxid
        async for change in mirror.changes():
            self.context.counts["exact changes" if change.is_exact else "changes found by comparing"] += 1
            self.context.trace_line(f"{self.name}: {change.path} {change.kind.value} at {change.zxid:#x}")
            self._check(change, change.zxid >= zxid, "goes back in time")
            self._check(change, (change.path in reported) != (change.kind is ChangeKind.CREATED), "does not fit")
            if mirror.is_exact and not change.is_initial:
                self._check(change, subtree.changed_before(change.zxid) <= zxid, "comes after one that was left out")
            zxid, before = change.zxid, reported.pop(change.path, None)
            if change.kind is not ChangeKind.DELETED:
                reported |= versions_of({change.path: change.znode})
                self._check(change, reported[change.path] != before, "was reported before")
            if change.is_last:
                self._check(
                    change, reported == versions_of(subtree.at(zxid)), f"leads to {reported}, which never existed"
                )

    def _check(self, change: Change, holds: bool, flaw: str) -> None:
        text = f"{self.name}: {change.path} {change.kind.value} at {change.zxid:#x} {flaw}"
        self.context.check("each change once", holds, text)
