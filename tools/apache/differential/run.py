"""Runs scripts on a pair of servers, and shrinks one on which they differ."""

import base64
import hashlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from tools.apache.differential.known_differences import masked
from tools.apache.differential.lockstep import Log, ServerDriver
from tools.apache.differential.replies import SeenEvent, SeenReply, results_of
from tools.apache.differential.script import Connect, Frame, SendRequest, Step, name_of
from tools.harness.servers import under_test
from tools.harness.servers.under_test import SUPER_CREDENTIAL, RunningServer, ServerUnderTest
from zkstore.protocol.opcodes import Opcode

Address = tuple[str, int]

_SUPER_DIGEST = "super:" + base64.b64encode(hashlib.sha1(SUPER_CREDENTIAL).digest()).decode()

SETTINGS = {
    "DigestAuthenticationProvider.superDigest": _SUPER_DIGEST,
    "enforceQuota": "true",
    "extendedTypesEnabled": "true",
    "maxSessionTimeout": "60000",
    "minSessionTimeout": "20000",
}
"""Settings for both servers, so that no result depends on their defaults."""

_RUN_NUMBERS = itertools.count(1)


class Divergence(NamedTuple):
    """The first step at which clients could tell the two servers apart."""

    step: int
    """Index of the last step that was sent."""
    logs: tuple[tuple[str, Log], ...]
    """What each connection received from each server, after masking."""


class Pair:
    """Two servers that should send the same replies."""

    def __init__(self, addresses: dict[str, Address]) -> None:
        self._addresses = addresses
        self.reply_counts: Counter[tuple[str, int]] = Counter()
        """Coverage: counts by request and result code. Watch events are counted under "event" and their type."""

    def play(self, script: Sequence[Step]) -> Divergence | None:
        """Run a script below a new znode. Return the first difference, if any."""
        root = b"/d%d" % next(_RUN_NUMBERS)
        sides = [ServerDriver(name, address, root) for name, address in self._addresses.items()]
        try:
            for last, steps in bursts(script):
                for side in sides:
                    side.begin(steps)
                logs = _merge(sides, steps)
                self._count(logs[-1])
                compared = [masked(log, steps) for log in logs]
                if any(log != compared[0] for log in compared):
                    names = [side.name for side in sides]
                    return Divergence(last, tuple(zip(names, compared, strict=True)))
            return None
        finally:
            for side in sides:
                side.clear()

    def _count(self, log: Log) -> None:
        for seen in itertools.chain.from_iterable(log.values()):
            if isinstance(seen, SeenReply):
                undone = any(result.opcode == Opcode.ERROR for result in results_of(seen))
                self.reply_counts[name_of(seen.opcode) + ", undone" * undone, seen.code] += 1
            elif isinstance(seen, SeenEvent):
                self.reply_counts["event", seen.type] += 1


def _merge(sides: Sequence[ServerDriver], steps: Sequence[Step]) -> list[Log]:
    """Collect each server's output for these steps: first the replies on their connection, then up to the fences."""
    replies = [side.end(steps) for side in sides]
    for side in sides:
        if any(isinstance(step, SendRequest) and step.hangs_up for step in steps):
            side.hang_up(steps[0].link)
        side.send_fences()
    logs = [side.read_fences() for side in sides]
    link = steps[0].link
    return [{**log, link: [*reply, *log.get(link, [])]} for reply, log in zip(replies, logs, strict=True)]


def bursts(script: Sequence[Step]) -> Iterator[tuple[int, list[Step]]]:
    """Split a script into groups of pipelined steps. Yield each with the index of its last step."""
    burst: list[Step] = []
    for index, step in enumerate(script):
        burst.append(step)
        following = script[index + 1] if index + 1 < len(script) else None
        goes_on = (
            isinstance(step, Connect | SendRequest) and step.is_pipelined and isinstance(following, SendRequest | Frame)
        )
        if not (goes_on and following is not None and following.link == step.link):
            yield index, burst
            burst = []


def shrink[T](items: Sequence[T], fails: Callable[[Sequence[T]], bool]) -> list[T]:
    """Return a subsequence of `items` for which `fails` still holds, and from which no single item can be removed."""
    kept = list(items)
    size = len(kept) // 2
    while size:
        start = 0
        shrunk = False
        while start < len(kept):
            candidate = kept[:start] + kept[start + size :]
            if candidate and fails(candidate):
                kept, shrunk = candidate, True
            else:
                start += size
        size = size if shrunk and size == 1 else size // 2
    return kept


def reference() -> ServerUnderTest | None:
    """Return Apache ZooKeeper with fsync off, as no test here cuts the power. Return None if it is not installed."""
    apache = under_test.apache()
    if apache is None:
        return None
    java, *options = apache.command
    settings = {**apache.settings, "forceSync": "no"}
    return replace(apache, command=[java, *under_test.FAST_START_JAVA_OPTIONS, *options], settings=settings)


@contextmanager
def servers(programs: Sequence[ServerUnderTest], home: Path) -> Iterator[dict[str, Address]]:
    """Start the servers below `home`, and yield their addresses by name."""
    with ExitStack() as stack:
        started = {}
        for program in programs:
            place = home / program.name
            place.mkdir(parents=True)
            told = replace(program, settings={**SETTINGS, **program.settings})
            started[program.name] = stack.enter_context(RunningServer(told, place))
        for server in started.values():
            server.wait_until_serving()
        yield {name: server.address for name, server in started.items()}
