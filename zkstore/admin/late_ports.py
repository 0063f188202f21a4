"""Opens an HTTP port whose address appears only after the start.

Clients do not need these ports, so the server does not exit, and no service manager would try again.
"""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

import trio

from zkstore.errors import ZkStoreError
from zkstore.net.listeners import ALL_INTERFACES, UNSET_HOST
from zkstore.server.runtime import network_interfaces

logger = logging.getLogger(__name__)

_RETRY_S: Final = 5.0


def is_here(host: str) -> bool:
    """Return whether a port can listen at `host` now. A name's first look-up blocks."""
    return host is UNSET_HOST or network_interfaces.is_this_machine(host or ALL_INTERFACES)


@asynccontextmanager
async def opened[Server](
    key: str, host: str, open_port: Callable[[], AbstractAsyncContextManager[Callable[[Server], None]]]
) -> AsyncIterator[Callable[[Server], None]]:
    """Enter `open_port()` once this machine has `host`, the value of the setting `key`.

    Like that context, this one yields a callback, to be called with the server once it has recovered.
    """

    async def open_when_possible(server: Server) -> None:
        while not await trio.to_thread.run_sync(is_here, host, abandon_on_cancel=True):
            await trio.sleep(_RETRY_S)
        try:
            async with open_port() as attach:
                attach(server)
                await trio.sleep_forever()
        except* ZkStoreError as errors:  # Its files may have changed since the start.
            logger.error("%s=%s: the port stays closed until a restart. %s", key, host, errors.exceptions[0])

    logger.warning(
        "%s=%s: cannot listen on that address, because this machine lacks it or cannot look it up. The port opens"
        " when that changes; if the address is wrong, correct it",
        key,
        host,
    )
    async with trio.open_nursery() as nursery:
        yield lambda server: nursery.start_soon(open_when_possible, server)
        nursery.cancel_scope.cancel()
