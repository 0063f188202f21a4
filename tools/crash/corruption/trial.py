"""Runs a start and the reading commands on a corrupt store, in a child process because they might crash.

Two results are correct: startup recovers exactly the tree that was written, with or without a warning, or it refuses
with a message that names the location and a repair command. After a recovery, new writes must survive the next start.
A refusal changes no file, and a member's quarantine keeps them all.
A server that runs while its files are damaged must repair them, and lose nothing. `commands` judges the rest.
"""

import ctypes
import faulthandler
import json
import os
import select
import signal
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

import trio

from tools.crash.corruption.bad_page import BadPage
from tools.crash.corruption.commands import Commands, Run
from tools.crash.corruption.damage import DirectoryDamage, apply
from tools.crash.corruption.sample_store import (
    MAP_BYTES,
    MEMBER,
    RUNNING,
    Sample,
    SampleWriter,
    checkpoint,
    content_of,
    lay_out,
)
from zkstore.common import failpoints
from zkstore.errors import DamageError, FormatTooNewError, StorageError
from zkstore.model.tree import Tree
from zkstore.server.health.scrubs import ScrubStatus
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.scrubber import Scrubber
from zkstore.storage import directory, lmdb_probe, quarantine
from zkstore.storage.store import Store

SAME, HEALED, LATER, OLDER, REFUSED = "same", "healed", "later", "older", "refused"
CRASHED, HUNG, TRACEBACK, WRONG = "crashed", "hung", "traceback", "wrong"
UNNAMED, UNFOUND, NO_REPAIR, MISLED = "unnamed", "unfound", "no way back", "misled"
DESTROYED: Final = "destroyed"
RIGHT: Final = (SAME, HEALED, LATER, OLDER, REFUSED)

_BATCH: Final = 100
_TIMEOUT_S: Final = 120.0
_STDERR: Final = 2
_CAPABILITIES_VERSION: Final = 0x20080522
_OVERRIDING_MODES: Final = 0b110  # CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH
_ADDED: Final = range(100, 104)


class TrialResult(NamedTuple):
    """The result of a trial: one of the outcomes above, and the message."""

    outcome: str
    text: str


class _Child:
    """A child process that runs a batch of trials, and how many results it has reported."""

    def __init__(self, damages: list[DirectoryDamage], child: int, reading: int) -> None:
        self.damages = damages
        self.child = child
        self.reading = reading
        self.unread = b""
        self.count = 0


def attempts(
    sample: Sample, damages: Iterable[DirectoryDamage], scratch: Path, *, run: Run | None = None, parallel: int = 1
) -> Iterator[tuple[DirectoryDamage, TrialResult]]:
    """Try each corruption on a copy of the sample below `scratch`, in up to `parallel` child processes.

    If `run` is given, the commands are tried through it too.
    """
    left = iter(damages)
    children: dict[int, _Child] = {}
    places = list(range(parallel))
    again: list[list[DirectoryDamage]] = []
    while True:
        while places and (batch := again.pop() if again else list(islice(left, _BATCH))):
            place = places.pop()
            children[place] = _start_child(sample, batch, scratch / str(place), run)
        if not children:
            return
        by_reading = {worker.reading: place for place, worker in children.items()}
        ready, _, _ = select.select(list(by_reading), [], [], _TIMEOUT_S)
        if not ready:
            for worker in children.values():
                os.kill(worker.child, signal.SIGALRM)
            continue
        for reading in ready:
            place = by_reading[reading]
            worker = children[place]
            received = os.read(reading, 1 << 16)
            *lines, worker.unread = (worker.unread + received).split(b"\n")
            for line in lines:
                yield worker.damages[worker.count], TrialResult(*json.loads(line))
                worker.count += 1
            if not received:
                del children[place]
                places.append(place)
                yield from _reap(worker)
                again += [worker.damages[worker.count :]] if worker.count < len(worker.damages) else []


def attempt(sample: Sample, damage: DirectoryDamage, scratch: Path, run: Run | None = None) -> TrialResult:
    """Like `attempts`, for one corruption."""
    ((_, found),) = attempts(sample, [damage], scratch, run=run)
    return found


def _reap(worker: _Child) -> Iterator[tuple[DirectoryDamage, TrialResult]]:
    """Reap a child. If it has not reported all its trials, the next one killed it."""
    os.close(worker.reading)
    _, status = os.waitpid(worker.child, 0)
    if worker.count < len(worker.damages):
        code = os.waitstatus_to_exitcode(status)
        name = signal.Signals(-code).name if code < 0 else f"exit code {code}"
        yield worker.damages[worker.count], TrialResult(HUNG if code == -signal.SIGALRM else CRASHED, name)
        worker.count += 1


def _start_child(sample: Sample, damages: list[DirectoryDamage], scratch: Path, run: Run | None) -> _Child:
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        faulthandler.disable()  # The parent reports the crash.
        os.close(reading)
        _report(writing, sample, damages, scratch, run)
    os.close(writing)
    return _Child(damages, child, reading)


def _report(writing: int, sample: Sample, damages: list[DirectoryDamage], scratch: Path, run: Run | None) -> NoReturn:
    """Run the trials and send their results to the parent. This runs in the child."""
    try:
        os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR)
        vars(lmdb_probe)["check_in_subprocess"] = lambda path: (
            None
        )  # The probe is slow, and would hide corruption that must be caught before it reaches LMDB.
        for damage in damages:
            try:
                found = _run_trial(sample, damage, scratch, run)
            except BaseException:  # noqa: BLE001
                found = TrialResult(TRACEBACK, traceback.format_exc()[-1_500:])
            os.write(writing, json.dumps(found).encode() + b"\n")
    finally:
        os._exit(0)


def _run_trial(sample: Sample, damage: DirectoryDamage, scratch: Path, run: Run | None) -> TrialResult:
    if sample.state == RUNNING:
        return _run_beside_server(sample, damage, scratch, run)
    refusal = None
    with _damaged(sample, damage, scratch) as before:
        failpoints.arm(damage.armed)
        try:
            writer, found = _start(sample, damage, scratch)
        except StorageError as error:
            writer, found, refusal = None, _refused(error, damage, scratch), error
        finally:
            failpoints.arm("")
    if problem := _destroyed(sample, before, scratch, refusal, is_replaced="checkpoint cannot be used" in found.text):
        return TrialResult(DESTROYED, f"{problem}; {found.outcome}: {found.text}")
    if writer is not None and not _survives_restart(writer, scratch):
        found = TrialResult(WRONG, "writes after the recovery were lost")
    if run is None or damage.armed or found.outcome not in RIGHT or damage.may_be_older:
        return found
    with _damaged(sample, damage, scratch):
        commands = Commands(sample, damage, scratch, run)
        if commands.is_all_well() and (found.outcome != SAME or damage.is_read):
            return TrialResult(UNFOUND, f"`verify` reports nothing; {found.outcome}: {found.text}")
        if problem := commands.check_repair(found.text if found.outcome == REFUSED else ""):
            return TrialResult(NO_REPAIR, problem)
        if problem := commands.check_copies():
            return TrialResult(MISLED, problem)
    return found if content_of(scratch) == before else TrialResult(DESTROYED, "a command has changed its source")


def _destroyed(
    sample: Sample, before: dict[str, bytes], root: Path, refusal: StorageError | None, *, is_replaced: bool
) -> str:
    """Return what a start has done to a file that may hold the only copy of a write, or ""."""
    if refusal is None:
        needed = [name for name in before if name.startswith(("snapshots/", "tree/") if is_replaced else "snapshots/")]
    elif changed := {name for name, _ in before.items() ^ content_of(root).items()}:
        return f"a start that refuses has changed {sorted(changed)}"
    else:
        needed = list(before)
        if sample.state == MEMBER and isinstance(refusal, DamageError):
            quarantine.begin(directory.locate(root), refusal)
            quarantine.resume(directory.locate(root))
    kept = set(content_of(root).values())
    return next((f"{name} is gone" for name in needed if before[name] not in kept), "")


@contextmanager
def _damaged(sample: Sample, damage: DirectoryDamage, scratch: Path) -> Iterator[dict[str, bytes]]:
    """Lay out the corrupt store, and yield the content of its files."""
    lay_out(sample.files, scratch)
    apply(sample, damage, scratch)
    before = content_of(scratch)
    with (
        nullcontext() if damage.unreadable is None else BadPage(scratch / damage.file, damage.unreadable),
        denied(scratch / damage.file) if damage.is_denied else nullcontext(),
    ):
        yield before


@contextmanager
def denied(path: Path) -> Iterator[None]:
    """Treat a file or folder as another user's. Root gives up its right to ignore modes meanwhile."""
    libc, header, sets = ctypes.CDLL(None), (ctypes.c_uint32 * 2)(_CAPABILITIES_VERSION), (ctypes.c_uint32 * 6)()
    libc.capget(header, sets)
    effective, mode = sets[0], path.stat().st_mode
    path.chmod(0)
    sets[0] &= ~_OVERRIDING_MODES
    libc.capset(header, sets)
    try:
        yield
    finally:
        sets[0] = effective
        libc.capset(header, sets)
        with suppress(FileNotFoundError):
            path.chmod(mode)


def _run_beside_server(sample: Sample, damage: DirectoryDamage, scratch: Path, run: Run | None) -> TrialResult:
    """Damage the files of an open store and copy them. Then let it scrub, write and crash."""
    store, writer = sample.start(scratch)
    try:
        scrubber = Scrubber(
            store, Checkpoints(writer.tree, RealMachine(store), checkpoint_txns=1_000), status := ScrubStatus(), 0
        )
        apply(sample, damage, scratch)
        if run is not None:
            commands = Commands(sample, damage, scratch, run)
            if commands.is_all_well():
                return TrialResult(UNFOUND, "`verify` vouches for files that are in use")
            if problem := commands.check_repair("") or commands.check_copies():
                return TrialResult(MISLED, problem)
        if not trio.run(scrubber.scrub, 1) or store.damage.places:
            return TrialResult(WRONG, f"the scrub leaves {store.damage.places} damaged. {status.failure}")
        writer.add(store, _ADDED[0])
    finally:
        store.abandon()
    if not _survives_restart(writer, scratch):
        return TrialResult(WRONG, "writes were lost in spite of a scrub")
    return TrialResult(HEALED if store.damage.counts.total() else SAME, "")


def _survives_restart(writer: SampleWriter, scratch: Path) -> bool:
    """Return whether the next start recovers what was written after this one."""
    store = Store.open(scratch, map_bytes=MAP_BYTES)
    try:
        return _is_same(store.recover().tree, writer.tree)
    finally:
        store.close()


def _start(sample: Sample, damage: DirectoryDamage, scratch: Path) -> tuple[SampleWriter | None, TrialResult]:
    """Start the store and write to it. The writer is None if a wrong tree was recovered. Raise StorageError."""
    store = Store.open(scratch, map_bytes=MAP_BYTES)
    try:
        recovered = store.recover()
        tree, warnings = recovered.tree, recovered.report.warnings
        end = sample.ends.get(tree.zxid)
        is_older = damage.may_be_older and end is not None and end.digest == tree.digest
        if end is None or not (is_older or _is_same(tree, sample.tree)):
            return None, TrialResult(
                WRONG, f"recovered zxid {tree.zxid:#x} instead of {sample.tree.zxid:#x}: {warnings}"
            )
        found = TrialResult(HEALED, warnings[0]) if warnings else TrialResult(SAME, "")
        if tree.zxid != sample.tree.zxid:
            found = TrialResult(OLDER, f"zxid {tree.zxid:#x}")
        elif not warnings:
            found = _read_history(store, scratch)
        writer = SampleWriter(tree, end.crc)
        for number in _ADDED[:-1]:
            writer.add(store, number)
        # An update checks more than a start: it reads whole blocks, with free pages, and the nodes of the free list.
        try:
            checkpoint(writer.tree, store)
        except DamageError as error:
            if damage.unreadable is None:  # The mount of an unreadable page keeps its file from being replaced.
                found = _replace_checkpoint(writer.tree, store, error)
        writer.add(store, _ADDED[-1])
        return writer, found
    finally:
        store.close()


def _replace_checkpoint(tree: Tree, store: Store, error: DamageError) -> TrialResult:
    """Let the server's own code meet the damage that an update has found. It must write a new checkpoint."""
    checkpoints = Checkpoints(tree, RealMachine(store), checkpoint_txns=1_000)
    if not trio.run(checkpoints.write) or store.damage.needs_checkpoint:
        return TrialResult(WRONG, f"the server does not replace its damaged checkpoint: {error}")
    return TrialResult(HEALED, str(error))


def _read_history(store: Store, scratch: Path) -> TrialResult:
    """Read the whole log. Startup skips what precedes the checkpoint, so corruption there shows only on a read."""
    try:
        for _ in store.log.read(store.log.start.zxid):
            pass
    except DamageError as error:
        return TrialResult(LATER if str(scratch) in str(error) else UNNAMED, str(error))
    return TrialResult(SAME, "")


def _refused(error: StorageError, damage: DirectoryDamage, scratch: Path) -> TrialResult:
    text = str(error)
    if str(scratch) not in text:
        return TrialResult(UNNAMED, text)
    if damage.is_denied:  # This is no damage, and a member must not set its data aside for it.
        is_right = "Permission denied" in text and not isinstance(error, DamageError)
        return TrialResult(REFUSED if is_right else UNNAMED, text)
    if "NEWDIR`" not in text and not isinstance(error, FormatTooNewError):  # A flipped bit may raise a version.
        return TrialResult(NO_REPAIR, f"it names no command: {text}")
    return TrialResult(REFUSED, text)


def _is_same(tree: Tree, other: Tree) -> bool:
    return (tree.records, tree.sessions, tree.zxid) == (other.records, other.sessions, other.zxid)
