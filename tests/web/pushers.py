"""A pusher's writes, for tests in a browser."""

from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import trio

from tests.web.browsers import WebUiServer
from zkstore.client import connect


def write(server: WebUiServer, act: Callable[..., Awaitable[Any]], *arguments: Any) -> None:
    """Make one of a pusher's writes, in a session that then ends. Playwright has a loop in this thread already."""

    async def run() -> None:
        async with connect(server.hosts) as pusher:
            await act(pusher, *arguments)

    with ThreadPoolExecutor() as threads:
        threads.submit(trio.run, run).result()
