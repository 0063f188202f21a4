"""Runs startup and `verify` on a corrupt store, in a child process because they might crash.

Two results are correct: startup recovers exactly the tree that was written, with or without a warning, or it refuses
with a message that names the location. After a recovery, new writes must survive the next start. After a refusal, each
repair command in the message must produce a directory that starts with a tree that once existed.
"""

from __future__ import annotations

import faulthandler
import json
import os
import re
import select
import shutil
import signal
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, redirect_stdout
from io import StringIO
from itertools import islice
from pathlib import Path
from shlex import split
from typing import Final, NamedTuple, NoReturn

from tools.crash.corruption.bad_page import BadPage
from tools.crash.corruption.damage import DirectoryDamage
from tools.crash.corruption.sample_store import MAP_BYTES, Sample, SampleWriter, checkpoint
from zkstore.common import failpoints
from zkstore.errors import DamageError, StorageError
from zkstore.model.tree import Tree
from zkstore.storage import lmdb_probe
from zkstore.storage.inspection.checking import verify
from zkstore.storage.store import Store

SAME, HEALED, LATER, OLDER, REFUSED = "same", "healed", "later", "older", "refused"
CRASHED, HUNG, TRACEBACK, WRONG = "crashed", "hung", "traceback", "wrong"
UNNAMED, UNFOUND, NO_REPAIR = "unnamed", "unfound", "no way back"
RIGHT: Final = (SAME, HEALED, LATER, OLDER, REFUSED)

Run = Callable[[list[str]], int]
"""Runs zkstore's command line and returns its exit code."""

Content = dict[str, bytes | None]
"""The content of each file in a directory. None means that the file is missing."""

_BATCH: Final = 100
_TIMEOUT_S: Final = 120.0
_STDERR: Final = 2
_COMMAND: Final = re.compile("`zkstore ([^`]* NEWDIR)`")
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

    If `run` is given, it is used to test the repair commands that refusals name.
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
    content = _lay_out(sample, damage, scratch)
    with ExitStack() as stack:
        if damage.unreadable is not None:
            stack.enter_context(BadPage(scratch / damage.file, damage.unreadable))
        failpoints.arm(damage.armed)
        stack.callback(failpoints.arm, "")
        try:
            writer, found = _start(sample, damage, scratch)
        except StorageError as error:
            failpoints.arm("")
            problem = (
                "" if run is None else _check_repair(str(error), sample, _has_snapshot(sample, content), scratch, run)
            )
            writer, found = None, _refused(error, problem, scratch)
    if writer is not None and not _survives_restart(writer, scratch):
        found = TrialResult(WRONG, "writes after the recovery were lost")
    if (found.outcome in (HEALED, LATER, REFUSED) or damage.is_read) and not damage.armed:
        return _verified(sample, damage, found, scratch)
    return found


def _survives_restart(writer: SampleWriter, scratch: Path) -> bool:
    """Return whether the next start recovers what was written after this one."""
    store = Store.open(scratch, map_bytes=MAP_BYTES)
    try:
        return _is_same(store.recover().tree, writer.tree)
    finally:
        store.close()


def _verified(sample: Sample, damage: DirectoryDamage, found: TrialResult, scratch: Path) -> TrialResult:
    """Return `found` if `verify` reports the corruption too, and a failure otherwise."""
    _lay_out(sample, damage, scratch)
    with ExitStack() as stack:
        if damage.unreadable is not None:
            stack.enter_context(BadPage(scratch / damage.file, damage.unreadable))
        verified = verify(scratch)
    # `verify` does not count a salvage as a finding, but reports it separately.
    if verified.findings or (verified.awaiting and found.outcome == HEALED):
        return found
    return TrialResult(UNFOUND, f"`verify` reports nothing; {found.outcome}: {found.text}")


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
        checkpoint(writer.tree, store)
        writer.add(store, _ADDED[-1])
        return writer, found
    finally:
        store.close()


def _read_history(store: Store, scratch: Path) -> TrialResult:
    """Read the whole log. Startup skips what precedes the checkpoint, so corruption there shows only on a read."""
    try:
        for _ in store.log.read(store.log.start.zxid):
            pass
    except DamageError as error:
        return TrialResult(LATER if str(scratch) in str(error) else UNNAMED, str(error))
    return TrialResult(SAME, "")


def _refused(error: StorageError, problem: str, scratch: Path) -> TrialResult:
    text = str(error)
    if str(scratch) not in text:
        return TrialResult(UNNAMED, text)
    return TrialResult(NO_REPAIR, f"{problem}: {text}") if problem else TrialResult(REFUSED, text)


def _check_repair(text: str, sample: Sample, can_be_saved: bool, scratch: Path, run: Run) -> str:
    """Run the repair commands that a refusal names. Return what is wrong with them, or "" if they work."""
    commands = _COMMAND.findall(text)
    if not commands:
        return "it names no command"
    new = scratch.with_name(f"{scratch.name}.new")
    for command in commands:
        shutil.rmtree(new, ignore_errors=True)
        with redirect_stdout(StringIO()):
            code = run([str(new) if word == "NEWDIR" else word for word in split(command)])
        if code == 1 and not can_be_saved:
            continue  # The command reports that nothing can be saved.
        if code:
            return f"`{command}` exited with {code}"
        store = Store.open(new, map_bytes=MAP_BYTES)
        tree = store.recover().tree
        store.close()
        end = sample.ends.get(tree.zxid)
        if end is None or end.digest != tree.digest:
            return f"`{command}` produced a tree that never existed"
    return ""


def _has_snapshot(sample: Sample, content: Content) -> bool:
    """Return whether an intact snapshot remains."""
    folders = {str(Path(file).parent) for file in content if file.startswith("snapshots/")}
    return any(
        content.get(f"{folder}/data.mdb") is not None
        and all(content.get(f"{folder}/{file}") == files.get(f"{folder}/{file}") for file in ("data.mdb", "checksum"))
        for folder in folders
        for files in (sample.files, sample.older)
    )


def _lay_out(sample: Sample, damage: DirectoryDamage, scratch: Path) -> Content:
    """Write a copy of the sample with the corruption applied, and return its content."""
    shutil.rmtree(scratch, ignore_errors=True)
    content: Content = {**sample.files}
    for file, instead, at in damage.changes:
        was = content.get(file)
        if at is not None and was is not None and instead is not None:
            content[file] = was[:at] + instead + was[at + len(instead) :]
        else:
            content[file] = instead
    scratch.mkdir(parents=True)
    for file, held in content.items():
        if held is not None:
            place = scratch / file
            place.parent.mkdir(parents=True, exist_ok=True)
            place.write_bytes(held)
    return content


def _is_same(tree: Tree, other: Tree) -> bool:
    return (tree.records, tree.sessions, tree.zxid) == (other.records, other.sessions, other.zxid)
