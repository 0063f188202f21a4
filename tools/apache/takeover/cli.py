"""Repeatedly lets three zkstore servers take over from three Apache servers, while clients use all six.

    python -m tools test-takeover --rounds 10
    python -m tools test-takeover --rounds 100 --version-command "java -cp LIBRARIES org.apache...QuorumPeerMain"

Every second round injects a fault at a random time: the command, a new server, the old leader or an old voter is
killed, or a new server is paused. Some old servers are restarted at once, as a service manager would do. Afterwards
either Apache's ensemble or zkstore must serve. If Apache's does and is still complete, a second attempt must succeed. A
seed chooses the faults and the load, but timing depends on the machine.

Exits with 0 on success. On failure it exits with 1, keeps the servers' data and logs, and prints where they are. Ctrl-C
or SIGTERM stops it early and prints the results so far.
"""

import argparse
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from random import Random
from statistics import median
from typing import Final

import trio

from tools.apache.takeover.run import Attempt, TakeoverRound, run_round
from tools.harness.command_line import in_new_directory
from tools.harness.servers.apache_ensemble import add_version_command
from tools.harness.servers.fork_server import ForkServer
from tools.harness.servers.under_test import ServerUnderTestError

_USUAL_S: Final = 1.0
"""The assumed duration of a takeover, until one has been measured."""


def main(arguments: Sequence[str]) -> int:
    """Run the rounds. Return 1 if they found problems, and 2 if they cannot be run."""
    options = _parser().parse_args(arguments)
    rounds: list[TakeoverRound] = []
    failures: list[str] = []
    # trio delivers SIGINT at a safe point, so SIGTERM is turned into it. Shells make background jobs ignore SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    fork_server = ForkServer()
    try:
        for number in range(options.first_round, options.first_round + options.rounds):
            rounds.append(_round(number, rounds, options, fork_server))
    except* KeyboardInterrupt:
        pass
    except* ServerUnderTestError as errors:
        failures += map(str, errors.exceptions)
    finally:
        fork_server.close()
    if failures:
        print(f"takeovers: {failures[0]}", file=sys.stderr)
        return 2
    print(summary(rounds))
    return 1 if any(each.problems for each in rounds) else 0


def _round(
    number: int, before: Sequence[TakeoverRound], options: argparse.Namespace, fork_server: ForkServer
) -> TakeoverRound:
    """Run one round and print its result. Its files are kept if it found a problem."""
    usual_s = _usual_s(before) if number % 2 else None
    random = Random(f"takeover {options.seed} {number}")
    outcome, home = in_new_directory(
        "takeover",
        options.output,
        lambda home: trio.run(run_round, home, random, options.version_command, usual_s, fork_server),
    )
    print(f"round {number}: {line(outcome)}", flush=True)
    for problem in outcome.problems:
        print(f"WRONG {problem}", flush=True)
    if outcome.problems:
        print(f"data and logs are kept in {home}", flush=True)
    return outcome


def _usual_s(rounds: Sequence[TakeoverRound]) -> float:
    return median([each.took_s for each in _clean(rounds)] or [_USUAL_S])


def _clean(rounds: Sequence[TakeoverRound]) -> list[Attempt]:
    """Return the takeovers that succeeded without a fault."""
    return [attempt for each in rounds for attempt in each.attempts if attempt.has_taken_over and not attempt.fault]


def line(outcome: TakeoverRound) -> str:
    """Describe one round in one line."""
    said = [
        f"{attempt.fault + ', ' if attempt.fault else ''}{'taken over' if attempt.has_taken_over else 'Apache goes on'}"
        f" in {attempt.took_s:.1f} s, writes stalled for {attempt.standstill_s:.2f} s,"
        f" {max(attempt.reconnections, default=0)} reconnections at most"
        for attempt in outcome.attempts
    ]
    return f"{'; then '.join(said)}; {outcome.answers} writes, {len(outcome.problems) or 'no'} problems"


def summary(rounds: Sequence[TakeoverRound]) -> str:
    """Summarise all rounds."""
    attempts = [attempt for each in rounds for attempt in each.attempts]
    clean = _clean(rounds)
    faulty = [attempt for attempt in attempts if attempt.fault]
    lines = [
        f"takeovers  {sum(attempt.has_taken_over for attempt in attempts)} in {len(rounds)} rounds,"
        f" {sum(each.answers for each in rounds)} acknowledged writes, {sum(bool(each.problems) for each in rounds)}"
        " rounds with problems",
        f"faults     {len(faulty)}; after {sum(attempt.has_taken_over for attempt in faulty)} of them zkstore had taken"
        " over, after the others Apache went on",
    ]
    if clean:
        stood = sorted(attempt.standstill_s for attempt in clean)
        most = [max(attempt.reconnections, default=0) for attempt in clean]
        lines.append(f"stall      {median(stood):.2f} s median without a fault, {stood[-1]:.2f} s at most")
        lines.append(
            f"clients    reconnected once in {most.count(1)} of {len(clean)} such takeovers, {max(most)} times at most"
        )
    return "\n".join(lines)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Take over from an Apache ZooKeeper ensemble under load and faults, and check for losses.",
        epilog="example: python -m tools test-takeover --rounds 10",
    )
    parser.add_argument(
        "--rounds", type=int, default=4, metavar="N", help="number of rounds; odd ones inject a fault (default 4)"
    )
    parser.add_argument("--first-round", type=int, default=0, metavar="N", help="number of the first round (default 0)")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="seed of the faults and the load (default 0)")
    add_version_command(parser)
    parser.add_argument("--output", type=Path, metavar="DIR", help="data directory (default: a temporary one)")
    return parser
