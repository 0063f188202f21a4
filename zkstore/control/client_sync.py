"""Makes a local server sync with its leader, through its client port.

A sync is normally requested through files in the data directory (`storage.backup_markers`). This is the fallback for a
server that does not answer there, because it cannot write to its disk.
"""

from contextlib import suppress
from pathlib import Path

import trio

from zkstore.client import connect, internals
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.errors import ZkStoreError


def sync_server_of(data_dir: Path, timeout_s: float) -> int | None:
    """Return the zxid that the directory's server has applied after a sync.

    Return None if the sync fails, or if that server cannot be found from here, or needs TLS or a login.
    """
    for server in local_servers.running():
        address = server.client_address(is_secure=False)
        if address and server.addresses.plain and server.data_dir == data_dir.resolve():
            with suppress(ZkStoreError):
                return trio.run(_sync, str(Address(*address)), timeout_s)
    return None


async def _sync(server: str, timeout_s: float) -> int | None:
    with trio.move_on_after(timeout_s):
        async with connect(server) as client:
            await client.sync()
            return internals.last_zxid_of(client)
    return None
