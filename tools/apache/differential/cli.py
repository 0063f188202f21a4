"""Sends the same random requests to Apache ZooKeeper and to zkstore, and reports where their replies differ.

    python -m tools compare-replies
    python -m tools compare-replies --seed 7 --scripts 1000 --steps 200
    python -m tools compare-replies --seed 7 --scripts 1 --only 0,12,13
    python -m tools compare-replies --list

A seed determines each script: connects, valid and invalid requests, watches and reconnects. Both servers get the same
bytes in lockstep. Replies, Stats, zxids, watch events and their order are compared. A script that shows a difference is
shrunk to the necessary steps, and printed. --list shows the deliberate differences. The tool needs Debian's zookeeper
package. Both servers keep their data in memory.

Exits with 0 if there was no difference, 1 if there was one, and 2 if the servers could not be run.
"""

import argparse
import sys
import tempfile
import textwrap
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from tools.apache.differential.generate import Generator
from tools.apache.differential.known_differences import DELIBERATE
from tools.apache.differential.lockstep import NoReplyError
from tools.apache.differential.replies import describe as describe_seen
from tools.apache.differential.run import Divergence, Pair, reference, servers, shrink
from tools.apache.differential.script import Step, describe
from tools.harness.servers import under_test
from tools.harness.servers.under_test import ServerUnderTestError

IN_MEMORY = Path("/dev/shm")
"""Syncs cost nothing here. If it is missing, the default temporary directory is used."""


def main(arguments: Sequence[str]) -> int:
    """Compare the servers. Return 1 if they differ, and 2 if one of them is missing or fails."""
    options = _parser().parse_args(arguments)
    if options.list:
        print(deliberate_differences())
        return 0
    apache = reference()
    if apache is None:
        print(f"differential: Apache ZooKeeper is missing ({under_test.APACHE_ENVIRONMENT})", file=sys.stderr)
        return 2
    kept = None if options.only is None else [int(number) for number in options.only.split(",")]
    with tempfile.TemporaryDirectory(dir=IN_MEMORY if IN_MEMORY.is_dir() else None) as home:
        try:
            with servers([apache, under_test.zkstore()], Path(home)) as addresses:
                return compare(
                    Pair(addresses), range(options.seed, options.seed + options.scripts), options.steps, kept
                )
        except ServerUnderTestError as error:
            print(f"differential: {error}", file=sys.stderr)
            return 2


def compare(pair: Pair, seeds: range, count: int, kept: Sequence[int] | None = None) -> int:
    """Run one script per seed and print the differences. Return 1 if there are any."""
    began = time.monotonic()
    differing = 0
    for seed in seeds:
        script = Generator(seed).script(count)
        indexes = list(range(len(script)) if kept is None else kept)
        try:
            found = pair.play([script[index] for index in indexes])
        except (NoReplyError, ConnectionError) as error:
            raise ServerUnderTestError(f"the script of seed {seed} brought a server down: {error}") from error
        if found is not None:
            differing += 1
            print(reduced(pair, seed, count, script, indexes[: found.step + 1]), flush=True)
    print(summary(pair.reply_counts, len(seeds), differing, time.monotonic() - began))
    return int(differing > 0)


def reduced(pair: Pair, seed: int, count: int, script: Sequence[Step], indexes: Sequence[int]) -> str:
    """Shrink a script on which the servers differ, and return a report of the result."""

    def play(kept: Sequence[int]) -> Divergence | None:
        return pair.play([script[index] for index in kept])

    kept = shrink(indexes, lambda kept: play(kept) is not None)
    difference = play(kept)
    again = f"--seed {seed} --scripts 1 --steps {count} --only {','.join(map(str, kept))}"
    lines = [f"seed {seed} differs; again: python -m tools compare-replies {again}"]
    lines += [f"  {describe(script[index])}" for index in kept]
    if difference is None:
        return "\n".join([*lines, "  the difference did not recur: it depends on timing, or on earlier scripts"])
    for label in sorted({label for _, log in difference.logs for label in log}):
        seen = [log.get(label) for _, log in difference.logs]
        if any(log != seen[0] for log in seen):
            for name, log in difference.logs:
                lines.append(f"    {label} sees from {name}:")
                lines += [f"      {describe_seen(each)}" for each in log.get(label, [])]
    return "\n".join(lines)


def summary(replies: Counter[tuple[str, int]], scripts: int, differing: int, seconds: float) -> str:
    """Return a table of how often each request got each result code."""
    lines = []
    for name in sorted({name for name, _ in replies}):
        codes = sorted((code, times) for (each, code), times in replies.items() if each == name)
        lines.append(f"{name:>24}: " + ", ".join(f"{code} {times}x" for code, times in reversed(codes)))
    asked = sum(times for (name, _), times in replies.items() if name != "event")
    lines.append(f"{asked} requests in {scripts} scripts, {differing} of them with a difference, {seconds:.0f} s")
    return "\n".join(lines)


def deliberate_differences() -> str:
    """Return the table of deliberate differences as text."""
    parts = []
    for number, rule in enumerate(DELIBERATE, 1):
        what, why, handling = (
            textwrap.fill(text, 110, initial_indent=lead, subsequent_indent="    ")
            for text, lead in (
                (rule.what, f"{number:2}. "),
                (rule.why, "    why: "),
                (rule.handling, "    here: "),
            )
        )
        parts.append(f"{what}\n{why}\n{handling}")
    return "\n\n".join(parts)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1, help="seed of the first script (default 1)")
    parser.add_argument(
        "--scripts", type=int, default=100, help="number of scripts, with consecutive seeds (default 100)"
    )
    parser.add_argument("--steps", type=int, default=100, help="steps per script (default 100)")
    parser.add_argument("--only", metavar="I,J,...", help="run only these steps, counted from 0")
    parser.add_argument("--list", action="store_true", help="print the deliberate differences and their reasons")
    return parser
