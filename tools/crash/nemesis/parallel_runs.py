"""Runs jobs in processes of their own. A run needs one, because its network is named after the process."""

import multiprocessing
import signal
from collections.abc import Callable, Generator, Iterable
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any

from tools.harness.command_line import clean_up_on_sigterm
from zkstore.errors import ConfigError


class ParallelRunsError(Exception):
    """A process of the test itself has failed."""


def in_parallel[Result](jobs: Iterable[Callable[[], Result]], lanes: int) -> Generator[tuple[int, Result]]:
    """Yield each job's lane, from 1, and its result, as it finishes. A job is taken only once a lane is free.

    A job's ConfigError is raised here. Closing the iterator ends the running jobs, which stop their own servers.
    """
    context, waiting, free = multiprocessing.get_context("spawn"), iter(jobs), list(range(lanes, 0, -1))
    running: dict[Any, tuple[int, BaseProcess]] = {}
    try:
        while True:
            while free and (job := next(waiting, None)):
                ours, theirs = context.Pipe(duplex=False)
                with theirs:
                    started = context.Process(target=_do, args=(job, theirs))
                    started.start()
                running[ours] = free.pop(), started
            if not running:
                return
            ready: Any = wait(running)[0]
            lane, process = running.pop(ready)
            free.append(lane)
            yield lane, _result_of(ready, process)
    finally:
        for _, process in running.values():
            process.terminate()
        for pipe, (_, process) in running.items():
            pipe.close()
            process.join()


def _result_of(pipe: Connection, process: BaseProcess) -> Any:
    try:
        result = pipe.recv()
    except EOFError:
        raise ParallelRunsError("a process of the test ended without a result; see its output above") from None
    finally:
        pipe.close()
        process.join()
    if isinstance(result, ConfigError):
        raise result
    return result


def _do(job: Callable[[], object], pipe: Connection) -> None:
    clean_up_on_sigterm()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C, and then sends SIGTERM.
    try:
        pipe.send(job())
    except ConfigError as error:
        pipe.send(error)
