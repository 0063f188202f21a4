"""Kills the members of an ensemble of its own under load, and checks each member against the ledger.

The test runs in rounds. Each round begins with all members in sync, crashes some, and starts them again. Meanwhile a
second task watches for a failing disk, a server that ends by itself, and a step that never ends.
"""

import itertools
import os
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from zkstore.client import Client, connect
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.common.exception_groups import first_leaf
from zkstore.errors import ZkStoreError
from zkstore.testing.crash_test import disk, local, members
from zkstore.testing.crash_test.ledger import CatchUp, Ledger, Victim
from zkstore.testing.crash_test.members import Member

NEEDED_BYTES: Final = 256 << 20

_ROUNDS_MIN: Final = 4 + members.COUNT  # Even the shortest test has each kind of round, and checks each member's disk.
_FAILPOINTS_IN_A_ROW: Final = 4
_MISSED_WRITES: Final = 100  # what a member misses while it is down: far less than the leader's log holds
_LARGE_VALUE_BYTES: Final = 256 << 10
_LARGE_VALUE_PAUSE_S: Final = 0.02  # Faster writes would fill the disk between two purges.
_STEP_S_MAX: Final = 60.0
_POLL_S: Final = 0.01
_WATCH_POLL_S: Final = 0.25


async def run(ledger: Ledger, folder: Path, duration_s: float, progress: Callable[[str], None]) -> None:
    """Crash an ensemble in `folder` until the time is up, a problem is found, or the disk fails."""
    findings = ledger.findings
    try:
        findings.disk_problem = await disk.check_before_test(folder, NEEDED_BYTES, findings.syncs)
        if not findings.disk_problem:
            await _EnsembleTest(ledger, folder).run(duration_s, progress)
    except* OSError as errors:
        findings.disk_problem = disk.reason_of(first_leaf(errors))


class _EnsembleTest:
    def __init__(self, ledger: Ledger, folder: Path) -> None:
        self._ledger = ledger
        self._findings = ledger.findings
        self._folder = folder
        self._members = members.create(folder)
        self._scope = trio.CancelScope()
        self._failure: tuple[Member, str] | None = None
        self._expect(self._members[0], "start")

    async def run(self, duration_s: float, progress: Callable[[str], None]) -> None:
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._watch)
                    await self._run_rounds(duration_s, progress)
                    self._inspect_members()
                    self._scope.cancel()
        finally:
            await members.kill(self._members)
        if self._failure is not None:
            member, problem = self._failure
            await local.blame(self._findings, member.process, problem)

    # --- the rounds -------------------------------------------------------------------------------

    async def _run_rounds(self, duration_s: float, progress: Callable[[str], None]) -> None:
        began_s = time.monotonic()
        await self._start(self._members)
        for count, crash in enumerate(self._rounds(), start=1):
            await crash()
            took_s = time.monotonic() - began_s
            if took_s >= duration_s and count >= _ROUNDS_MIN:
                return
            # The required rounds outlast a short duration, and 100% must not show while one is left.
            expected_s = max(duration_s, took_s * _ROUNDS_MIN / count, round(took_s) + 1)
            progress(local.progress_report(self._findings, took_s, expected_s))

    def _rounds(self) -> Iterator[Callable[[], Awaitable[None]]]:
        failpoints = itertools.cycle(local.HITS_MAX)
        while True:
            yield self._crash_leader
            yield self._crash_follower_for_long
            yield self._crash_all
            for member in self._members:
                yield partial(self._recover_from_disk_of, member)
            for failpoint in itertools.islice(failpoints, _FAILPOINTS_IN_A_ROW):
                yield partial(self._crash_at_failpoint, failpoint)

    async def _crash_leader(self) -> None:
        leader = await self._leader()
        await self._kill_under_load(leader)
        await self._catch_up(leader)

    async def _crash_follower_for_long(self) -> None:
        """Keep a follower down until the leader has purged the segments that the follower lacks."""
        leader = await self._leader()
        follower = random.choice(self._others(leader))
        await self._kill_under_load(follower)
        async with self._load(leader):
            self._expect(leader, "purge its log")
            await self._with_client(leader, partial(self._write_until_purged, leader))
        await self._catch_up(follower)

    async def _crash_all(self) -> None:
        await self._kill_all_under_load(after_s=random.uniform(*local.KILL_AFTER_S))
        await self._start(self._members)
        self._findings.pauses[Victim.ALL].add_since(self._ledger.acknowledged_s)
        await self._check()

    async def _recover_from_disk_of(self, member: Member) -> None:
        """Restart the ensemble so that only `member` has the last writes.

        In the other rounds, a member whose disk loses writes gets them back from its peers, unnoticed.
        """
        behind, spare = self._others(member)
        if behind is await self._leader():  # After an election, a loss would show as a fork, and could not be counted.
            behind, spare = spare, behind
        await self._kill_under_load(behind)
        await self._kill_all_under_load(after_s=0)
        await self._start([member, behind])
        self._findings.pauses[Victim.ALL].add_since(self._ledger.acknowledged_s)
        await self._check([member, behind])
        await self._start([spare])
        await self._check()

    async def _crash_at_failpoint(self, failpoint: str) -> None:
        """Restart a follower under load, so that it crashes while it recovers, catches up or follows."""
        leader = await self._leader()
        follower = random.choice(self._others(leader))
        await self._kill_under_load(follower)
        async with self._load(leader):
            follower.start(failpoint)
            with trio.move_on_after(local.FAILPOINT_S_MAX) as waiting:
                while follower.process.is_running:
                    await trio.sleep(_POLL_S)
            if waiting.cancelled_caught:
                await self._kill([follower], Victim.FOLLOWER)
            else:
                self._inspect_members()
                await members.kill([follower])
                self._findings.crashes[failpoint] += 1
            await self._wait_for_writes(leader, _MISSED_WRITES)
        await self._catch_up(follower)

    # --- their steps ------------------------------------------------------------------------------

    async def _kill_under_load(self, member: Member) -> None:
        """Kill one member, let it miss some writes, and record how long a client of another member had to wait."""
        survivor = random.choice(self._others(member))
        async with self._load(survivor):
            await trio.sleep(random.uniform(*local.KILL_AFTER_S))
            victim = Victim.LEADER if member is await self._leader() else Victim.FOLLOWER
            self._ledger.longest_pause_s = 0.0
            await self._kill([member], victim)
            await self._wait_for_writes(survivor, _MISSED_WRITES)
        self._findings.pauses[victim].add(self._ledger.longest_pause_s)

    async def _kill_all_under_load(self, after_s: float) -> None:
        async with self._load(random.choice(self._running())):
            await trio.sleep(after_s)
            await self._kill(self._members, Victim.ALL)

    async def _kill(self, killed: Sequence[Member], victim: Victim) -> None:
        self._inspect_members()  # The kill would hide that a server has just ended by itself.
        await members.kill(killed)
        self._findings.crashes[local.KILL] += 1
        self._findings.kills[victim] += 1

    async def _start(self, started: Sequence[Member]) -> None:
        """Start these members, and wait until they serve clients."""
        await trio.lowlevel.checkpoint()  # A test that has failed must leave the files as they are.
        began_s = time.monotonic()
        for member in started:
            member.start()
        for member in started:
            self._expect(member, "serve clients")
            await member.metrics()
            if member.process.starts > 1:
                self._findings.recoveries.add_since(began_s)

    async def _catch_up(self, member: Member) -> None:
        """Start a member that has missed writes, check all members, and record how it got those writes."""
        snapshots_before = await self._snapshots_sent()
        began_s = time.monotonic()
        await self._start([member])
        took_s = time.monotonic() - began_s
        await self._check()
        # The member has just shown writes that it had missed. If no snapshot was sent, segments have brought them.
        way = CatchUp.SNAPSHOT if await self._snapshots_sent() > snapshots_before else CatchUp.SEGMENTS
        self._findings.catch_ups[way].add(took_s)

    async def _check(self, checked: Sequence[Member] = ()) -> None:
        """Compare the trees of these members, or of all, with the ledger. A difference ends the test."""
        for member in checked or self._members:
            self._expect(member, "answer reads")
            await self._with_client(member, partial(self._compare, member))
        if not checked:
            self._findings.unchecked = 0

    async def _compare(self, member: Member, client: Client) -> None:
        try:
            await self._ledger.compare(client, prefix=f"{member.name}: ")
        finally:
            if self._findings.problems:
                self._scope.cancel()
        await trio.lowlevel.checkpoint()

    async def _write_until_purged(self, leader: Member, client: Client) -> None:
        """Write large values until the first has left the leader's log. The ledger's writes could take minutes."""
        path = f"{self._ledger.path}/large"
        await client.ensure_path(path)
        first = await client.set(path, b"")
        written_bytes = 0
        while True:
            await client.set(path, os.urandom(_LARGE_VALUE_BYTES))
            written_bytes += _LARGE_VALUE_BYTES
            if written_bytes < 2 * members.HISTORY_BYTES_MAX:  # A slow disk may take long to get this far.
                self._expect(leader, "purge its log")
            metrics = await leader.metrics()
            # The log may begin before the oldest readable zxid. But it cannot hold more than its size.
            if metrics.history_oldest_zxid > first.mzxid and metrics.history_bytes < written_bytes:
                break
            await trio.sleep(_LARGE_VALUE_PAUSE_S)
        await client.delete(path)

    @asynccontextmanager
    async def _load(self, member: Member) -> AsyncIterator[None]:
        """Write through `member` during the block, which begins once a write is acknowledged."""

        async def write(client: Client) -> None:
            while True:
                await self._ledger.write(client)
                await self._compare(member, client)  # This finds out what became of the writes that got no reply.

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._with_client, member, write)
            await self._wait_for_writes(member, 1)
            yield
            nursery.cancel_scope.cancel()

    async def _wait_for_writes(self, member: Member, count: int) -> None:
        self._expect(member, "take writes")
        wanted = self._findings.acknowledged + count
        while self._findings.acknowledged < wanted:
            await trio.sleep(_POLL_S)

    async def _with_client(self, member: Member, work: Callable[[Client], Awaitable[None]]) -> None:
        """Run `work` with a client of this member alone, and again after a lost connection."""
        try:
            while True:
                with suppress(*TRANSIENT_ERRORS):
                    async with connect(member.address) as client:
                        return await work(client)
                await trio.sleep(_POLL_S)
        except ZkStoreError as error:
            self._fail(member, f"{member.name} refused a request: {error}")
            await trio.lowlevel.checkpoint()

    async def _leader(self) -> Member:
        self._expect(self._members[0], "find a leader")
        while True:
            for member in self._members:
                if (await member.metrics()).is_leader:
                    return member
            await trio.sleep(_POLL_S)

    async def _snapshots_sent(self) -> int:
        return sum([(await member.metrics()).snapshots_sent for member in self._running()])

    def _running(self) -> list[Member]:
        return [member for member in self._members if member.should_run]

    def _others(self, member: Member) -> list[Member]:
        return [other for other in self._members if other is not member]

    # --- what ends the test early -----------------------------------------------------------------

    def _expect(self, member: Member, action: str) -> None:
        """Begin a step. The test fails unless the next step begins in time."""
        self._deadline_s = time.monotonic() + _STEP_S_MAX
        problem = f"{member.name} did not {action} in {_STEP_S_MAX:g} s; {member.process.log_path.name} ends with"
        self._failure_at_deadline = (member, problem)

    async def _watch(self) -> None:
        next_probe_s = time.monotonic() + disk.HANG_S_MAX
        while True:
            await trio.sleep(_WATCH_POLL_S)
            self._inspect_members()
            if time.monotonic() > self._deadline_s:
                self._fail(*self._failure_at_deadline)
            elif time.monotonic() > next_probe_s:
                if trouble := await disk.probe(self._folder):
                    self._stop_for_disk(trouble)
                next_probe_s = time.monotonic() + disk.HANG_S_MAX

    def _inspect_members(self) -> None:
        for member in self._members:
            if trouble := local.disk_trouble(member.process):
                self._stop_for_disk(trouble)
            elif problem := member.problem():
                self._fail(member, problem)

    def _stop_for_disk(self, trouble: str) -> None:
        self._findings.disk_problem = trouble
        self._scope.cancel()

    def _fail(self, member: Member, problem: str) -> None:
        self._failure = self._failure or (member, problem)
        self._scope.cancel()
