"""Latency and throughput with slow syncs, and with servers in different zones or regions. Clients are near a server."""

import random
import signal
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tools.bench.delays import Delays
from tools.bench.measures import workloads
from tools.bench.measures.plan import (
    NODES,
    SIZE,
    MeasurePlan,
    Subject,
    alternating,
    load_name,
    progress,
    run_load,
    run_round,
    values_of,
    warm_up,
)
from tools.harness import load
from tools.harness.load_requests import Nodes, set_request, sync_request
from tools.harness.report import BoundKind, Goal, LoadRow, ValueRow
from tools.harness.servers.ensemble_under_test import SERVERS, EnsembleUnderTest
from tools.harness.servers.under_test import ServerUnderTestError
from zkstore.limits import TICK_MS


class Profile(NamedTuple):
    """A place to run servers: what it adds to a round trip between two of them, and to each sync of the disk."""

    name: str
    servers: int
    round_trip_ms: int
    sync_ms: int


class Probe(NamedTuple):
    """Requests whose latency is measured. Each client sends one every `period_s`, or else right after its reply."""

    name: str
    is_write: bool = True
    is_at_follower: bool = False
    clients: int = 1
    period_s: float = 0.0

    def limit_ms(self, profile: Profile) -> int:
        """Return the latency of a server that takes no time itself."""
        return profile.round_trip_ms + profile.sync_ms * self.is_write


PROFILES = (Profile("disk", 1, 0, 8), Profile("zones", SERVERS, 1, 2), Profile("regions", SERVERS, 60, 2))
PROBES = (
    Probe("one writer"),
    Probe("one writer at a follower", is_at_follower=True),
    Probe("100 writes/s", clients=25, period_s=0.25),
    Probe("`sync` at a follower", is_write=False, is_at_follower=True),
)
WORKLOAD = ("insert", 6, 16)
LARGE_WRITERS = 30
LARGE_BYTES = 200_000


def names(servers: int) -> tuple[str, ...]:
    """Return the names of the profiles for this number of servers."""
    return tuple(each.name for each in PROFILES if each.servers == servers)


def measure(plan: MeasurePlan, work: Path, servers: int) -> list[LoadRow | ValueRow]:
    """Measure the selected profiles, on servers of their own."""
    chosen = [name for name in names(servers) if name in plan.only]
    if not chosen:
        return []
    with started(plan, work, servers) as (subjects, delays):
        warm_up(plan, subjects[-1], "set")
        warm_up(plan, subjects[-1], WORKLOAD[0], is_first=False)
        return measure_on(plan, subjects, delays, chosen)


@contextmanager
def started(plan: MeasurePlan, work: Path, servers: int) -> Iterator[tuple[list[Subject], Delays]]:
    """Yield serving servers that can be delayed later. Until then they run at full speed, without a relay."""
    with (
        closing(Delays(work)) as delays,
        workloads.started([delays.preloaded(each) for each in plan.programs()], work, servers) as subjects,
    ):
        yield subjects, delays


def measure_on(
    plan: MeasurePlan, subjects: Sequence[Subject], delays: Delays, chosen: Sequence[str]
) -> list[LoadRow | ValueRow]:
    """Measure these profiles on warm servers."""
    ensembles = [each for each in subjects if isinstance(each, EnsembleUnderTest)]
    for address in (address for each in ensembles for address in each.quorum_addresses):
        delays.relay(address)
    with ThreadPoolExecutor() as pool:
        list(pool.map(reconnect_followers, ensembles))
    for subject in subjects:
        load.fill(subject.addresses[0], NODES, SIZE)
        subject.wait_until_idle()
    rows: list[LoadRow | ValueRow] = []
    for profile in (each for each in PROFILES if each.name in chosen):
        progress(profile.name)
        delays.set(profile.round_trip_ms, profile.sync_ms)
        probes = [each for each in PROBES if ensembles or not each.is_at_follower]
        rows += [measure_latency(plan, subjects, profile, each) for each in probes]
        row = LoadRow(f"{profile.name}: {load_name(*WORKLOAD)}", Goal(BoundKind.RATIO_AT_LEAST, 1.0))
        for index, subject in alternating(subjects, plan.rounds):
            (row.theirs if index else row.ours).append(run_round(subject, *WORKLOAD, plan.seconds))
        rows.append(row)
        if not ensembles:  # Between servers, the relay would limit the rate.
            rows.append(measure_large_writes(plan, subjects, profile))
    return rows


def measure_large_writes(plan: MeasurePlan, subjects: Sequence[Subject], profile: Profile) -> LoadRow:
    """Measure writes that are too large for zkstore's journal, and so cost two syncs per batch."""
    name = f"{profile.name}: {LARGE_WRITERS} writers of {LARGE_BYTES // 1000} kB"
    row = LoadRow(name, Goal(BoundKind.RATIO_AT_LEAST, 1.0))
    for index, subject in alternating(subjects, plan.rounds):
        result = run_load(subject, "set", LARGE_WRITERS, 1, plan.seconds, Nodes(LARGE_WRITERS), size=LARGE_BYTES)
        (row.theirs if index else row.ours).append(result)
        subject.wait_until_idle()
    return row


def reconnect_followers(ensemble: EnsembleUnderTest) -> None:
    """Freeze each follower until the leader drops it. It then dials again, and all keep their roles."""
    leader = ensemble.wait_until_serving()
    tick_s = int(ensemble.program.settings.get("tickTime", TICK_MS)) / 1000
    for follower in set(range(SERVERS)) - {leader}:
        ensemble.kill(follower, signal.SIGSTOP)
        ensemble.wait_for_learners(SERVERS - 2)
        time.sleep(1.2 * tick_s)  # If both came back within a tick, zkstore's leader would blame itself and step down.
        ensemble.kill(follower, signal.SIGCONT)
        ensemble.wait_for_learners(SERVERS - 1)
        ensemble.wait_until_serving()


def measure_latency(plan: MeasurePlan, subjects: Sequence[Subject], profile: Profile, probe: Probe) -> ValueRow:
    """Measure one probe. Raise ServerUnderTestError for a result that shows that the delays do not work."""
    limit_ms = probe.limit_ms(profile)
    row = ValueRow(f"{profile.name}: {probe.name}", "ms", limit=limit_ms)
    for index, subject in alternating(subjects, plan.rounds):
        leader = subject.wait_until_serving() if isinstance(subject, EnsembleUnderTest) else 0
        took_ms = median_latency_ms(subject.addresses[leader - probe.is_at_follower], probe, plan.seconds)
        if took_ms < limit_ms:
            raise ServerUnderTestError(
                f"{row.name}: {subject.program.name} took {took_ms:.1f} ms, below the limit of {limit_ms} ms."
                " Check that it syncs, and that its command passes LD_PRELOAD on"
            )
        values_of(row, index).append(took_ms)
    return row


def median_latency_ms(address: load.Address, probe: Probe, seconds: float) -> float:
    """Run a probe's clients for this long. They begin at random times, which are the same in every run."""

    def run_client(number: int) -> list[float]:
        path, times_ms = NODES.path(number), list[float]()
        frame = set_request(1, path, bytes(SIZE)) if probe.is_write else sync_request(1, path)
        with socks[number].makefile("rb") as replies:
            client = load.UnmeasuredSession(socks[number], replies)
            due_s = began_s + random.Random(number).random() * probe.period_s
            while not times_ms or max(due_s, time.perf_counter()) < began_s + seconds:
                time.sleep(max(0.0, due_s - time.perf_counter()))
                sent_s, due_s = time.perf_counter(), due_s + probe.period_s
                if error := client.call(frame)[0]:
                    raise load.LoadError(f"{probe.name}: the server answered error {error}")
                times_ms.append((time.perf_counter() - sent_s) * 1000)
        return times_ms

    with load.sessions([address], probe.clients) as socks, ThreadPoolExecutor(probe.clients) as pool:
        began_s = time.perf_counter()
        return median(each for times_ms in pool.map(run_client, range(probe.clients)) for each in times_ms)
