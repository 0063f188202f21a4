"""A load whose every write leaves a trace, and the record of which writes were acknowledged.

Write number N of a writer is a multi. It raises the version of the writer's znode from N - 1 to N, creates the child N,
and deletes an old child. So N determines the writer's whole subtree, and the tree stays small however long a test runs.
"""

import hashlib
import time
import uuid
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

import trio

from zkstore.client import Client
from zkstore.errors import BadVersionError, ConnectionLossError, NoNodeError, ZkStoreError
from zkstore.model.stat import Stat
from zkstore.model.zxid import epoch_of
from zkstore.testing.durations import Times

_WRITERS: Final = 8
_CHILDREN_KEPT: Final = 250
# The sizes of the children's data, used in turn. One in 49 spans several pages.
_SIZES: Final = (20_000, *(16, 100, 700) * 16)


class Victim(StrEnum):
    """Which members of an ensemble a kill hits."""

    LEADER = "leader"
    FOLLOWER = "follower"
    ALL = "all"


class CatchUp(StrEnum):
    """How a member gets the writes that it has missed."""

    SEGMENTS = "segments"
    SNAPSHOT = "snapshot"


@dataclass
class Findings:
    """What a test has seen so far.

    Attributes:
        unchecked: the acknowledged writes since the last comparison with the tree.
        crashes: the number of crashes by cause: "kill -9", a failpoint, or "outage" if the operator runs the servers.
        disk_problem: the problem with the disk that has ended the test, or "".
        epochs: the epochs in which writes were acknowledged. They show elections that broke no connection.
        pauses: for each kill in an ensemble, how long no write was acknowledged.
        catch_ups: how long a member that had missed writes took from its start until it served clients.
    """

    acknowledged: int = 0
    unchecked: int = 0
    lost: int = 0
    problems: list[str] = field(default_factory=list)
    disk_problem: str = ""
    crashes: Counter[str] = field(default_factory=Counter)
    epochs: set[int] = field(default_factory=set)
    recoveries: Times = field(default_factory=Times)
    writes: Times = field(default_factory=Times)
    syncs: Times = field(default_factory=Times)
    pauses: defaultdict[Victim, Times] = field(default_factory=lambda: defaultdict(Times))
    catch_ups: defaultdict[CatchUp, Times] = field(default_factory=lambda: defaultdict(Times))
    kills: Counter[Victim] = field(default_factory=Counter)


class Ledger:
    """Writes below a new path, and checks what is there.

    Attributes:
        durable: maps each writer's path to the number of its last write that was acknowledged or read back.
        has_path: whether `path` is left on servers that outlive the test.
        acknowledged_s: the time of the last acknowledgement.
        longest_pause_s: the longest time between two acknowledgements. Set it to 0 to measure anew.
    """

    def __init__(self) -> None:
        self.path = f"/zkstore-crash-test-{uuid.uuid4().hex[:12]}"
        self.has_path = False
        self.findings = Findings()
        self.durable: dict[str, int] = {}
        self.acknowledged_s = time.monotonic()
        self.longest_pause_s = 0.0

    async def write(self, client: Client) -> None:
        """Write until an error, and raise it. Return if the tree is not as expected, which `check` then judges."""
        errors: list[ZkStoreError] = []

        async def keep_writing(path: str) -> None:
            try:
                with suppress(BadVersionError, NoNodeError):  # A write from before an outage may have arrived late.
                    while True:
                        await self._write_next(client, path)
            except ZkStoreError as error:
                errors.append(error)
            writers.cancel_scope.cancel()

        async def watch_connection() -> None:
            """Notice an outage that begins while no write is in flight. The client would reconnect without an error."""
            async for state in client.states():
                if not state.is_connected:
                    errors.append(ConnectionLossError())
                    writers.cancel_scope.cancel()

        async with trio.open_nursery() as writers:
            writers.start_soon(watch_connection)
            for number in range(_WRITERS):
                writers.start_soon(keep_writing, f"{self.path}/{number}")
        if errors:
            raise errors[0]

    async def _write_next(self, client: Client, path: str) -> None:
        if path not in self.durable:
            await client.ensure_path(path)
            self.durable[path] = 0
        number = self.durable[path] + 1
        began_s = time.monotonic()
        multi = client.transaction().set(path, b"%d" % number, version=number - 1)
        multi.create(f"{path}/{number}", _data_of(path, number))
        if number > _CHILDREN_KEPT:
            multi.delete(f"{path}/{number - _CHILDREN_KEPT}")
        stat, *_ = await multi.commit()
        assert isinstance(stat, Stat)

        self.durable[path] = number
        self.longest_pause_s = max(self.longest_pause_s, time.monotonic() - self.acknowledged_s)
        self.acknowledged_s = time.monotonic()
        self.findings.acknowledged += 1
        self.findings.unchecked += 1
        self.findings.epochs.add(epoch_of(stat.mzxid))
        self.findings.writes.add_since(began_s)

    async def check(self, client: Client) -> bool:
        """Compare the tree with the ledger, and return whether they agree."""
        await self.compare(client)
        self.findings.unchecked = 0
        return not self.findings.problems

    async def compare(self, client: Client, prefix: str = "") -> None:
        """Record how the tree of the client's server differs from the ledger. Each problem begins with `prefix`."""
        await client.sync()
        findings = self.findings
        for path, durable in self.durable.items():
            where = prefix + path
            found, children = await _read(client, path)
            numbers = range(max(found - _CHILDREN_KEPT, 0) + 1, found + 1)
            expected = {str(number): _data_of(path, number) for number in numbers}
            wrong = sorted({name for name, _ in expected.items() ^ children.items()})
            missing_writes = max(durable - max(found, 0), 0)  # `found` is -1 if the writer's znode is gone.
            findings.lost += missing_writes + len(wrong)
            if found < durable:
                has = "the znode is gone" if found < 0 else f"the server has only {found:,}"
                findings.problems.append(f"{where}: {durable:,} writes were acknowledged, but {has}")
            elif found > durable + 1:  # One write may have been in flight.
                findings.problems.append(f"{where}: the server has {found:,} writes, more than were sent")
            else:
                self.durable[path] = found
            if wrong:
                findings.problems.append(f"{where}: children are missing, changed or back again, such as {wrong[0]}")


async def _read(client: Client, path: str) -> tuple[int, dict[str, bytes | None]]:
    """Return a writer's version, or -1 if its znode is missing, and its children at that version."""
    while (stat := await client.exists(path)) is not None:
        children = await client.children_with_data(path)
        if stat == await client.exists(path):
            return stat.version, {name: data for name, (data, _) in children.items()}
    return -1, {}


def _data_of(path: str, number: int) -> bytes:
    return hashlib.shake_128(f"{path}/{number}".encode()).digest(_SIZES[number % len(_SIZES)])
