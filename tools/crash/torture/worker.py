"""A worker: a process with one client, and an actor at each of its places.

    python -m tools.crash.torture.worker CONFIG

CONFIG is a `WorkerConfig` as a JSON list. The process runs until it is killed.
"""

from __future__ import annotations

import json
import logging
import os
import sys
import threading
import traceback
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

import anyio

import zkstore.client
from tools.crash.torture.actor import RecipeActor
from tools.crash.torture.evidence import Journal
from tools.crash.torture.registry import recipe_at
from tools.harness.servers import clock
from zkstore.errors import ClientError
lazy from tools.crash.torture.kazoo_lock import KazooLocks

KAZOO: Final = "kazoo"
THREADS: Final = "threads"
STYLES: Final = ("asyncio", "trio", THREADS)

_CONNECT_MS: Final = 600_000
_AFTER_FAILURE_S: Final = 0.02


class WorkerConfig(NamedTuple):
    """A worker's parameters. `style` is one of STYLES, or KAZOO. `seats` maps each of its places to its seat there."""

    number: int
    style: str
    servers: str
    timeout_ms: int
    seats: dict[str, int]
    home: str
    seed: int


def clock_file(home: Path, worker: int) -> Path:
    """Return the file that holds the offset of a worker's wall clock."""
    return home / f"worker-{worker}.clock"


async def _act(actor: RecipeActor) -> None:
    recipe = recipe_at(actor.place)
    for number in count():
        if actor.is_ending:
            break
        actor.name = f"{actor.worker}.{os.getpid()}.{number}"
        try:
            if await recipe.turn(actor):
                actor.note("completed")
            continue
        except ClientError as error:
            actor.note("failed", error=type(error).__name__, text=str(error))
        except Exception:  # noqa: BLE001
            actor.note("crashed", traceback=traceback.format_exc())
        await actor.sleep(_AFTER_FAILURE_S)
    actor.note("rested")


def _actors(config: WorkerConfig, client: Any) -> list[RecipeActor]:
    home = Path(config.home)
    journal, is_thread = Journal(home / "journal"), config.style in (THREADS, KAZOO)
    return [
        RecipeActor(
            client, place, seat, config.number, is_thread, Random(f"{config.seed} {place} {seat}"), journal, home
        )
        for place, seat in config.seats.items()
    ]


async def _in_tasks(config: WorkerConfig) -> None:
    connecting = zkstore.client.connect(
        config.servers, timeout_ms=config.timeout_ms, connect_timeout_ms=_CONNECT_MS, renew_session=True
    )
    async with connecting as client, anyio.create_task_group() as tasks:
        for actor in _actors(config, client):
            tasks.start_soon(_act, actor)
        await anyio.sleep_forever()


def _in_threads(config: WorkerConfig) -> None:
    def drive(actor: RecipeActor) -> None:
        with suppress(StopIteration):
            _act(actor).send(None)
            raise AssertionError(f"the recipe at {actor.place} awaited something that a thread cannot wait for")

    connecting: Any
    if config.style == KAZOO:
        connecting = KazooLocks(config.servers, config.timeout_ms)
    else:
        connecting = zkstore.client.connect_blocking(
            config.servers, timeout_ms=config.timeout_ms, connect_timeout_ms=_CONNECT_MS
        )
    with connecting as client:
        for actor in _actors(config, client):
            threading.Thread(target=drive, args=(actor,), daemon=True).start()
        threading.Event().wait()


def main(config: WorkerConfig) -> None:
    """Run the actors until the process is killed."""
    clock.patch_wall_clock(clock_file(Path(config.home), config.number))
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    if config.style in (THREADS, KAZOO):
        _in_threads(config)
    else:
        anyio.run(_in_tasks, config, backend=config.style)


if __name__ == "__main__":
    main(WorkerConfig(*json.loads(sys.argv[1])))
