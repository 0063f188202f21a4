"""Writes to running servers while an operator crashes them, and checks the ledger after each outage.

The ledger writes the load, and records which writes were acknowledged.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from zkstore.client import Client
from zkstore.client.retrying import TRANSIENT_ERRORS
from zkstore.errors import NoNodeError, ZkStoreError
from zkstore.testing.crash_test.ledger import Ledger

_PAUSE_S: Final = 0.1
_FINISH_S_MAX: Final = 30.0


async def run(ledger: Ledger, connect: Callable[[], Client], duration_s: float, tell: Callable[[str], None]) -> None:
    """Write until there is a problem, or the time is up. Raises ZkStoreError if it cannot begin."""
    async with connect() as client:
        with trio.move_on_after(_FINISH_S_MAX) as creating:
            creating.shield = True  # After a cancelled create, it would be unknown whether the path must be removed.
            await client.create(ledger.path)
            ledger.has_path = True
    tell(
        f"writing below {ledger.path}; this uses up any quota or rate limit there. If you can spare the server, cut its"
        " power and start it again. Ctrl-C ends the test"
    )
    with trio.move_on_after(duration_s):
        await _write_through_outages(ledger, connect, tell)


async def _write_through_outages(ledger: Ledger, connect: Callable[[], Client], tell: Callable[[str], None]) -> None:
    findings = ledger.findings
    is_down = False
    while not findings.problems:
        try:
            # Use a new client each time: a server that has lost writes refuses a client that has seen their zxids.
            async with connect() as client:
                if is_down:
                    findings.recoveries.add_since(ledger.acknowledged_s)
                if not await ledger.check(client):
                    return
                if is_down:
                    tell(f"the server is back, with all {findings.acknowledged:,} acknowledged writes; writing again")
                is_down = False
                await ledger.write(client)
        except TRANSIENT_ERRORS:
            if not is_down:
                findings.crashes["outage"] += 1
                tell(f"no reply after {findings.acknowledged:,} acknowledged writes; waiting for the server")
            is_down = True
            await trio.sleep(_PAUSE_S)
        except ZkStoreError as error:
            findings.problems.append(f"the server refused a request: {error}")


async def finish(ledger: Ledger, connect: Callable[[], Client]) -> None:
    """Check the last writes, and remove the ledger's path unless writes were lost."""
    findings = ledger.findings
    try:
        with trio.move_on_after(_FINISH_S_MAX), suppress(ZkStoreError):
            async with connect() as client:
                if not findings.problems:
                    await ledger.check(client)
                if not findings.lost:
                    with suppress(NoNodeError):
                        await client.delete(ledger.path, recursive=True)
                    ledger.has_path = False
    finally:
        if findings.unchecked and not findings.problems:
            findings.problems.append("the server is not back, so the last writes could not be checked")
