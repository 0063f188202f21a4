"""Runs seeds in several processes, with the same results as in one. A seed that kills its worker is reported."""

import signal
from collections.abc import Callable, Generator, Iterator
from multiprocessing import get_context
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import NamedTuple

from tools.sim.simulation import Outcome

Run = Callable[[int], Outcome]
"""Runs one seed. It must be picklable if there are several processes."""


class Died(NamedTuple):
    """A worker (numbered from 1) that died while it ran a seed, with its signal or exit code."""

    seed: int
    worker: int
    pid: int
    reason: str

    def __str__(self) -> str:
        return f"worker {self.worker} (process {self.pid}) died with {self.reason} while it ran seed {self.seed}"


class _Worker(NamedTuple):
    number: int
    process: BaseProcess
    connection: Connection


def outcomes(seeds: Iterator[int], run: Run, jobs: int) -> Generator[Outcome | Died]:
    """Yield each seed's outcome as soon as it is known. With one job, run them in this process, in order.

    The next seed is taken when a worker becomes free. Closing the generator terminates all workers.
    """
    if jobs == 1:
        yield from map(run, seeds)
        return
    workers: list[_Worker] = []
    busy: dict[Connection, tuple[_Worker, int]] = {}

    def assign_seed(worker: _Worker) -> None:
        """Give the worker the next seed. If none is left, it stays idle."""
        seed = next(seeds, None)
        if seed is not None:
            busy[worker.connection] = worker, seed
            worker.connection.send(seed)

    try:
        for number in range(1, jobs + 1):
            workers.append(_start_worker(number, run))
            assign_seed(workers[-1])
        while busy:
            for connection in wait(list(busy)):
                assert isinstance(connection, Connection), "nothing else is waited for"
                worker, seed = busy.pop(connection)
                try:
                    outcome: Outcome = connection.recv()
                except EOFError, ConnectionError:
                    yield _describe_death(worker, seed)
                else:
                    assign_seed(worker)
                    yield outcome
    finally:
        _stop_workers(workers)


def _start_worker(number: int, run: Run) -> _Worker:
    context = get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_work, args=(theirs, run), name=f"worker {number}", daemon=True)
    # Ctrl-C goes to the whole process group. Workers ignore it, and the parent terminates them.
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        process.start()
    finally:
        signal.signal(signal.SIGINT, before)
    theirs.close()
    return _Worker(number, process, ours)


def _stop_workers(workers: list[_Worker]) -> None:
    for worker in workers:
        worker.process.terminate()
    for worker in workers:
        worker.process.join()
        worker.connection.close()


def _describe_death(worker: _Worker, seed: int) -> Died:
    worker.process.join()
    code = worker.process.exitcode or 0
    reason = signal.Signals(-code).name if code < 0 else f"exit code {code}"
    return Died(seed, worker.number, worker.process.pid or 0, reason)


def _work(connection: Connection, run: Run) -> None:
    """Run the seeds that arrive on the pipe, until the parent closes it."""
    try:
        while True:
            connection.send(run(connection.recv()))
    except EOFError, ConnectionError:
        return
