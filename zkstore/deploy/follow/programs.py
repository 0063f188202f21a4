"""Runs a follower's check or command, with a limit on its time."""

import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from subprocess import DEVNULL
from typing import Final

import anyio

from zkstore.deploy.follow.contents import FollowError

_SLOW_S: Final = 5.0


class KilledError(FollowError):
    """A program has reached its limit."""


async def run(
    what: str,
    command: Sequence[str],
    *,
    folder: Path | None = None,
    limit_s: float,
    say: Callable[[str], None] | None,
    is_quiet: bool = False,
) -> None:
    """Run a program with this process's output, or none. `say` hears if it is slow.

    Raises FollowError, which never quotes the output: it may hold secrets.
    """
    output = DEVNULL if is_quiet else None
    variables = None if folder is None else os.environ | {"PWD": str(folder)}
    try:
        process = await anyio.open_process(
            command, stdin=DEVNULL, stdout=output, stderr=output, cwd=folder, env=variables, start_new_session=True
        )
    except OSError as error:
        raise FollowError(f"{what} cannot be run: {command[0]}: {error.strerror}") from None
    async with process:
        try:
            with anyio.fail_after(limit_s):
                with anyio.move_on_after(_SLOW_S) as slow:
                    await process.wait()
                if slow.cancelled_caught and say:
                    say(f"{what} has run for {_SLOW_S:g} s, and may take {limit_s:g} s")
                status = await process.wait()
        except TimeoutError:
            raise KilledError(f"{what} was killed, because it ran for {limit_s:g} s (see --kill-after)") from None
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
    if status:
        how = f"with status {status}" if status > 0 else f"by signal {-status}"
        raise FollowError(f"{what} failed {how} (the follower's log has its output)")
