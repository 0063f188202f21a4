"""Runs the crash test in parallel worker processes, and displays their progress."""

from __future__ import annotations

import multiprocessing
import os
import queue
import sys
import time
from dataclasses import replace
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any, Final, TextIO

from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.run import RunProgress, run_and_keep
from tools.harness.command_line import clean_up_on_sigterm, seeds
from zkstore.errors import ConfigError

_POLL_S: Final = 0.5
_PLAIN_EVERY_S: Final = 10.0
_END_S: Final = 60.0
_NAME: Final = "crash-test"


class ParallelRunsError(Exception):
    """A worker process of the test itself has failed."""


class ParallelRuns:
    """Runs `count` workers, which reports call lanes. Each runs at least one seed, and more until the time is up.

    With `is_replay`, only the case `first` is run.
    """

    def __init__(self, first: NemesisCase, output: Path, count: int, for_s: float, *, is_replay: bool) -> None:
        self.first = first
        self._output = output
        self._count = 1 if is_replay else count
        self._for_s = 0.0 if is_replay else for_s
        self._display = ProgressDisplay(sys.stderr, self._for_s or first.for_ms / 1000)
        self._records: list[dict[str, Any]] = []
        self._ended: set[int] = set()

    def run(self) -> list[dict[str, Any]]:
        """Return the records of all runs. Ctrl-C stops early. Raise ConfigError or ParallelRunsError on failure."""
        context = multiprocessing.get_context("spawn")
        messages: Any = context.Queue()
        until_s = time.time() + self._for_s
        processes = [
            context.Process(
                target=_worker_main,
                args=(replace(self.first, seed=self.first.seed + lane), self._count, lane + 1, self._output),
                kwargs={"until_s": until_s, "messages": messages},
            )
            for lane in range(self._count)
        ]
        for process in processes:
            process.start()
        try:
            self._listen(messages, processes)
        except KeyboardInterrupt:
            self._display.say("interrupted: reporting the finished runs")
        finally:
            self._end(processes)
        self._display.clear()
        return self._records

    def _listen(self, messages: Any, processes: list[Any]) -> None:
        while len(self._ended) < self._count:
            try:
                kind, lane, what = messages.get(timeout=_POLL_S)
            except queue.Empty:
                dead = [one for one in processes if one.exitcode]
                if dead and messages.empty():
                    raise ParallelRunsError(f"a worker exited with {dead[0].exitcode}; see its output above") from None
            else:
                if kind == "progress":
                    self._display.note(lane, what)
                elif kind == "text":
                    self._display.say(f"lane {lane}: {what}")
                elif kind == "record":
                    self._records.append(what)
                    self._display.done(lane, what)
                else:
                    self._ended.add(lane)
                    if what:
                        raise ConfigError(what)
            self._display.draw()

    def _end(self, processes: list[Any]) -> None:
        """Terminate the remaining workers, which stop their own servers."""
        for process in processes:
            if process.is_alive() and len(self._ended) < self._count:
                process.terminate()
        for process in processes:
            process.join(_END_S)
            if process.is_alive():
                process.kill()


def _worker_main(first: NemesisCase, stride: int, lane: int, output: Path, *, until_s: float, messages: Any) -> None:
    """Run one case after another. This is a worker's main function."""
    clean_up_on_sigterm()
    parent = multiprocessing.parent_process()
    test_began_s = time.time()
    try:
        for seed in seeds(first.seed, until_s, stride):
            record = _run_case(replace(first, seed=seed), lane, output, messages, parent)
            record["began_s"] -= test_began_s
            messages.put(("record", lane, record))
        messages.put(("end", lane, ""))
    except ConfigError as error:
        messages.put(("end", lane, str(error)))
    except KeyboardInterrupt:
        os._exit(0)


def _run_case(case: NemesisCase, lane: int, output: Path, messages: Any, parent: BaseProcess | None) -> dict[str, Any]:
    began_s = time.time()

    def on_progress(progress: RunProgress) -> None:
        """Report progress, or exit if the parent has died."""
        if parent is not None and not parent.is_alive():
            raise SystemExit(1)  # Nobody would receive the results.
        messages.put(("progress", lane, progress))

    def tell(text: str) -> None:
        if text.startswith("FOUND"):
            messages.put(("text", lane, text))

    kept = run_and_keep(case, output, _NAME, tell, on_progress)
    return {
        **kept.to_json(),
        "lane": lane,
        "began_s": began_s + kept.outcome.timeline.began_us / 1e6,
    }


class ProgressDisplay:
    """Shows progress: on a terminal as one updating line, and elsewhere as a new line at intervals."""

    def __init__(self, stream: TextIO, for_s: float) -> None:
        self._stream = stream
        self._is_terminal = stream.isatty()
        self._for_s = for_s
        self._began_s = time.monotonic()
        self._now: dict[int, RunProgress] = {}
        self._done = [0, 0, 0]
        self._problems = 0
        self._next_s = 0.0
        self._drawn = 0

    def note(self, lane: int, progress: RunProgress) -> None:
        """Record a worker's progress."""
        self._now[lane] = progress

    def done(self, lane: int, record: dict[str, Any]) -> None:
        """Add a finished run to the totals."""
        self._now.pop(lane, None)
        for index, count in enumerate((sum(record["struck"].values()), record["starts"], record["calls"])):
            self._done[index] += count
        self._problems += len(record["problems"])

    def draw(self) -> None:
        """Show the progress line, unless it was shown recently."""
        now_s = time.monotonic()
        if now_s < self._next_s:
            return
        self._next_s = now_s + (_POLL_S if self._is_terminal else _PLAIN_EVERY_S)
        struck, starts, calls = map(sum, zip(self._done, *(one[:3] for one in self._now.values()), strict=True))
        wrong = f"{self._problems} PROBLEMS" if self._problems else "nothing wrong"
        line = (
            f"{now_s - self._began_s:5.0f} s of {self._for_s:.0f}: {struck:,} faults, {starts:,} starts,"
            f" {calls:,} requests, {wrong}{'; checking the last runs' if now_s > self._began_s + self._for_s else ''}"
        )
        if self._is_terminal:
            self._stream.write("\r" + line.ljust(self._drawn))
            self._drawn = len(line)
        else:
            self._stream.write(line + "\n")
        self._stream.flush()

    def say(self, text: str) -> None:
        """Print a permanent line."""
        self.clear()
        self._stream.write(text + "\n")

    def clear(self) -> None:
        """Erase the progress line."""
        if self._is_terminal and self._drawn:
            self._stream.write("\r" + " " * self._drawn + "\r")
            self._drawn = 0
        self._stream.flush()
