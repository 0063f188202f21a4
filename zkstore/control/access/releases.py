"""Checks that every member of the ensemble knows roles. One that does not would refuse the members of a role."""

import ssl
from typing import Final

import trio
from packaging.version import Version

from zkstore.client import connect_string
from zkstore.client.connect_string import Address
from zkstore.consensus import membership
from zkstore.consensus.membership import ServerLine
from zkstore.control import local_servers
from zkstore.control.access.stored import StoredAcls
from zkstore.control.admin_ports import server_at
from zkstore.control.status.query import Access
from zkstore.control.status.survey import survey
from zkstore.errors import ClientError

_FIRST_RELEASE: Final = Version("0.13.0")
_TIMEOUT_S: Final = 10.0


async def require_roles(stored: StoredAcls, servers: str, tls: ssl.SSLContext | None) -> None:
    """Raise ClientError unless each member has said that it runs a release with roles."""
    config, _ = await stored.ask(stored.server.get_config)
    lines = membership.parse(config).members if config else ()
    addresses = list(connect_string.parse(servers).addresses)
    addresses += filter(None, (_client_address(line, is_secure=tls is not None) for line in lines))
    here = await trio.to_thread.run_sync(local_servers.running)
    found = await survey({each: server_at(each, here) for each in addresses}, Access(tls, _TIMEOUT_S), shows_all=True)

    answered = [server for server in found.servers if server.trouble is None and server.mode is not None]
    for server in answered:
        is_apache = server.release is None and server.server_id is None
        if is_apache or server.apache_lag_ms is not None:
            raise ClientError("these servers are or follow Apache ZooKeeper, which has no roles; grant each by name")
        if server.release is not None and Version(server.release) < _FIRST_RELEASE:
            raise ClientError(f"{server.address} runs {server.release}, which has no roles; upgrade all servers first")

    upgraded = [server for server in answered if server.release is not None]
    if upgraded and all(server.mode == "standalone" for server in upgraded):
        return  # A standalone server's config may still list former members.
    silent = sorted({line.server_id for line in lines} - {server.server_id for server in upgraded})
    if silent or not upgraded:
        which = f"server {', '.join(map(str, silent))}" if silent else servers
        raise ClientError(
            f"the first role needs all servers upgraded, and the release of {which} is unknown. Start all members,"
            " and name them all in --server"
        )


def _client_address(line: ServerLine, *, is_secure: bool) -> Address | None:
    address = line.secure_client if is_secure else line.client
    if address is None:
        return None
    is_wildcard = address.host in ("0.0.0.0", "::")
    return Address(line.addresses[0].host if is_wildcard else address.host, address.port)
