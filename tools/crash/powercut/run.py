"""Runs batches of power cuts in child processes, and saves the cases that fail.

A batch is one load with one seed. Its process records the load and cuts it, records some recoveries and cuts those, and
then starts real servers on a few images. An invalid page can crash the process, so the batch's directory always holds
the current recording and cut.
"""

import json
import logging
import shutil
import signal
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from itertools import chain, count
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from tools.crash.powercut import loads, real_servers, startup
from tools.crash.powercut.campaign import Campaign, CutStats, Defect, PowerCut, cut_points, image_of, is_corrupted
from tools.crash.powercut.disk import Image
from tools.crash.powercut.events import Marker, Recording
from tools.crash.powercut.oracle import Oracle, content_of
from tools.crash.powercut.real_servers import RecordingError
from zkstore.errors import ZkStoreError

NAMES: Final = (*loads.LOADS, loads.DAMAGED_MEMBER, *real_servers.LOADS)

_FINDINGS_MAX: Final = 5
_RECOVERIES: Final = 6
_RECORDING: Final = "recording"
_PLAN: Final = "plan.json"


class Batch(NamedTuple):
    """The work of one process: a load, its seed, and limits.

    Attributes:
        images_max: the distinct images to try before the sweep of all cut points. Each recovery gets a tenth of that,
            and only the first recovery is swept.
        servers: the number of images on which a real server is started and queried.
    """

    load: str
    seed: int
    images_max: int
    servers: int
    scratch: str
    output: str


@dataclass(slots=True)
class BatchOutcome:
    """The result of a batch.

    Attributes:
        recordings: the number of recordings that were cut.
        servers: the number of real servers that were queried.
        findings: one message per problem.
        cases: the directories of the findings that can be replayed.
    """

    batch: Batch
    recordings: int = 0
    servers: int = 0
    tally: CutStats = field(default_factory=CutStats)
    findings: list[str] = field(default_factory=list)
    cases: list[str] = field(default_factory=list)


def batches(
    names: tuple[str, ...], seed: int, images: int, servers: int, scratch: Path, output: Path
) -> Iterator[Batch]:
    """Yield batches forever: every load in turn, for one seed after another."""
    for number in count(seed):
        for load in names:
            place = scratch / f"{load.replace(' ', '-')}-{number}"
            yield Batch(load, number, images, servers, str(place), str(output))


def outcomes(work: Iterator[Batch], jobs: int) -> Generator[BatchOutcome]:
    """Run `jobs` batches at a time, and yield each result when it is ready. Closing the generator stops them all."""
    running: dict[Connection, tuple[BaseProcess, Batch]] = {}
    try:
        while True:
            while len(running) < jobs and (batch := next(work, None)) is not None:
                running.update([_begin(batch)])
            if not running:
                return
            for connection in wait(list(running)):
                assert isinstance(connection, Connection), "nothing else is waited for"
                process, batch = running.pop(connection)
                try:
                    outcome: BatchOutcome = connection.recv()
                except EOFError:
                    process.join()
                    outcome = _died(batch, process.exitcode or 0)
                process.join()
                shutil.rmtree(batch.scratch, ignore_errors=True)
                yield outcome
    finally:
        for process, batch in running.values():
            process.terminate()
            process.join()
            shutil.rmtree(batch.scratch, ignore_errors=True)


def _begin(batch: Batch) -> tuple[Connection, tuple[BaseProcess, Batch]]:
    context = get_context("spawn")
    ours, theirs = context.Pipe(duplex=False)
    process = context.Process(target=_report, args=(theirs, batch), daemon=True)
    process.start()
    theirs.close()
    return ours, (process, batch)


def _report(connection: Connection, batch: Batch) -> None:
    logging.getLogger("zkstore").addHandler(logging.NullHandler())  # Recovery logs many messages.
    connection.send(run(batch))


def _died(batch: Batch, code: int) -> BatchOutcome:
    """Return the result of a batch whose process died, and save the cut that it was trying."""
    reason = signal.Signals(-code).name if code < 0 else f"exit code {code}"
    outcome = BatchOutcome(batch)
    message = f"the process died with {reason}"
    scratch = Path(batch.scratch)
    try:
        plan = PowerCut(*json.loads((scratch / _PLAN).read_text()))
        recording = Recording.load(scratch / _RECORDING)
    except (OSError, ValueError, TypeError) as error:
        outcome.findings.append(f"{batch.load}, seed {batch.seed}: {message} before the first cut ({error})")
        return outcome
    _keep(outcome, recording, Defect(plan, message))
    return outcome


def run(batch: Batch) -> BatchOutcome:
    """Run one batch in this process."""
    scratch = Path(batch.scratch)
    shutil.rmtree(scratch, ignore_errors=True)
    scratch.mkdir(parents=True)
    outcome = BatchOutcome(batch)
    try:
        _cut_all(outcome, scratch)
    except RecordingError as error:
        outcome.findings.append(f"{batch.load}, seed {batch.seed}: it cannot be recorded: {error}")
    return outcome


def _cut_all(outcome: BatchOutcome, scratch: Path) -> None:
    batch = outcome.batch
    random = Random(f"{batch.load} {batch.seed}")
    for recording in _recordings(batch, scratch):
        _cut(outcome, recording, batch.images_max, scratch, sweeps=True)
        if batch.load == loads.DAMAGED_MEMBER:
            continue  # Its images cannot be started as a standalone server.
        for number in range(_RECOVERIES):
            plan = _plan(recording, random)
            try:
                recovery = loads.record_recovery(recording, plan, scratch / "recorded")
            except ZkStoreError as error:
                _keep(outcome, recording, Defect(plan, f"a recorded start fails: {error}"))
            else:
                _cut(outcome, recovery, batch.images_max // 10, scratch, sweeps=number == 0)
        _query_servers(outcome, recording, random, scratch)


def _recordings(batch: Batch, scratch: Path) -> Iterator[Recording]:
    if batch.load in real_servers.LOADS:
        yield from real_servers.record(batch.load, batch.seed, scratch / "recorded")
    else:
        yield loads.record(batch.load, batch.seed, scratch / "recorded")


def _plan(recording: Recording, random: Random) -> PowerCut:
    """Choose a cut to recover from. Half of them lose all unsynced writes, which gives recovery the most work."""
    marks = [number for number, event in enumerate(recording.events, start=1) if isinstance(event, Marker)]
    if random.random() < 0.5 and marks:
        return PowerCut(random.choice(marks), "nothing", random.getrandbits(40))
    return PowerCut(random.choice(sorted(cut_points(recording.events))), "drawn", random.getrandbits(40))


def _cut(outcome: BatchOutcome, recording: Recording, images_max: int, scratch: Path, *, sweeps: bool) -> None:
    recording.save(scratch / _RECORDING)
    with (scratch / _PLAN).open("wb", buffering=0) as note:

        def about_to(plan: PowerCut) -> None:
            note.seek(0)
            note.write(json.dumps(plan).encode().ljust(100))

        campaign = Campaign(recording, scratch / "image", seed=outcome.batch.seed, about_to=about_to)
        outcome.recordings += 1
        for finding in chain(campaign.run(images_max), campaign.sweep(draws=1) if sweeps else ()):
            _keep(outcome, recording, finding)
            if len(outcome.findings) >= _FINDINGS_MAX:
                break
        outcome.tally.add(campaign.tally)


def _query_servers(outcome: BatchOutcome, recording: Recording, random: Random, scratch: Path) -> None:
    """Start and query real servers on some images. They run alone, so that they serve all that they have."""
    about = {**recording.about, "is_member": False}
    oracle = Oracle(recording)
    for _ in range(outcome.batch.servers):
        plan = _plan(recording, random)
        image = image_of(recording, plan)
        startup.write_image(image, scratch / "asked")
        store = startup.open_store(scratch / "asked", about)
        tree = store.recover().tree
        store.close()
        complaint = None
        if content_of(tree) not in oracle.contents(plan.taken):
            complaint = "the recovered tree is not one of the expected trees"
        startup.write_image(image, scratch / "asked")
        complaint = complaint or real_servers.query(scratch / "asked", recording.about, tree)
        outcome.servers += 1
        if complaint is not None:
            _keep(outcome, recording, Defect(plan, f"a real server: {complaint}"))


# --- cases ----------------------------------------------------------------------------------------


def _keep(outcome: BatchOutcome, recording: Recording, finding: Defect) -> None:
    """Save a failed case: the recording, the cut and its image."""
    batch = outcome.batch
    where = Path(batch.output) / f"power-cut-{batch.load.replace(' ', '-')}-{batch.seed}-{len(outcome.findings) + 1}"
    shutil.rmtree(where, ignore_errors=True)
    where.mkdir(parents=True)
    recording.save(where / _RECORDING)
    (where / _PLAN).write_text(json.dumps(finding.plan) + "\n")
    (where / "finding.txt").write_text(f"{recording.about}\n{finding.message}\n")
    startup.write_image(image_of(recording, finding.plan), where / "image")
    outcome.findings.append(f"{recording.about['load']}, seed {batch.seed}: {finding.message}")
    outcome.cases.append(str(where))


def replay(case: Path, scratch: Path, tell: Callable[[str], None]) -> str | None:
    """Replay a saved case. Return its problem or None. Raise OSError, ValueError or TypeError if it is not a case."""
    recording = Recording.load(case / _RECORDING)
    plan = PowerCut(*json.loads((case / _PLAN).read_text()))
    image: Image = image_of(recording, plan)
    tell(f"{recording.about}")
    for number, event in enumerate(recording.events[: plan.taken + 1]):
        if number >= plan.taken - 10:
            tell(f"{number:6} {'the cut is before ' if number == plan.taken else ''}{str(event)[:120]}")
    startup.write_image(image, scratch)
    found = startup.start(scratch, recording.about)
    oracle = Oracle(recording)
    return oracle.judge(found, oracle.expectation(plan.taken), is_corrupted=is_corrupted(recording, plan))
