"""`zkstore downgrade`: makes a running ensemble write only formats that release 0.1.0 can read."""

from __future__ import annotations

import ssl
from collections.abc import Iterable
from typing import Final

import trio

from zkstore.cli.common import connect_errors, server_options, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.tls_flags import tls_context
from zkstore.cli.forget.program import local_user
from zkstore.cli.forget.remote import make_parent, require_super
from zkstore.client import Client, connect, dial_tcp, dial_tls
from zkstore.errors import ClientError, InvalidAclError, NodeExistsError, NoNodeError, ZkStoreError
from zkstore.model import downgrade_request
from zkstore.model.downgrade_request import DOWNGRADE, ORDER, DowngradeRequest
from zkstore.model.forget_requests import SUPER_ACL

_EPILOG: Final = """\
This command installs nothing and stops no server. It makes the servers write only what release 0.1.0 can read.
You can then replace them one at a time; `zkstore manual upgrade` has the steps. Release 0.1.0 is the last
one with an older format. You don't need this command to go back to 0.2.0.

The ensemble stays at the lower version until you run --cancel, or until all servers but one are replaced. A
standalone server stays there until you start this release again. If something prevents the downgrade, nothing changes:
  - A server is down. Start it as it was, so that it learns the lower version.
  - A queue's sequence numbers have passed 2147483647. Move the queue to a new znode, and delete the old one. Later,
    stop each server with SIGTERM: it then drops the part of its history that release 0.1.0 cannot read.

You must be the user super (`zkstore manual security`). Without that password, set zkstore.upgradeHold=true on all
servers and restart them one by one. The leader lowers the version when the last one is back.

Exit code 0: servers can go back; 1: they cannot; 2: wrong usage.

examples:
  zkstore downgrade zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth
  zkstore downgrade zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth --cancel
"""
_POLL_INTERVAL_S: Final = 0.1
_CONNECT_TIMEOUT_MS: Final = 10_000


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    try:
        tls = tls_context(options)
        wait_s = None if options.cancel else options.timeout / 1000
        outcome, hindrances = trio.run(_run, options.server, options.auth, tls, wait_s)
    except (ZkStoreError, OSError) as error:
        terminal.print_error(f"zkstore downgrade: {error}")
        return 1
    except KeyboardInterrupt:
        terminal.print_error("zkstore downgrade: stopped; run it with --cancel to withdraw the request")
        return 1
    for obstacle in hindrances:
        terminal.print_error(f"zkstore downgrade: {obstacle}")
    terminal.print_text(outcome)
    return 1 if hindrances else 0


async def _run(
    servers: str, auth: Iterable[tuple[str, bytes]], tls: ssl.SSLContext | None, wait_s: float | None
) -> tuple[str, tuple[str, ...]]:
    """Request the downgrade and wait up to `wait_s` for it, or cancel it if `wait_s` is None."""
    dial = dial_tcp if tls is None else dial_tls(tls)
    connect_errors.warn_if_nothing_listens(servers)
    async with connect(servers, auth=list(auth), dial=dial, connect_timeout_ms=_CONNECT_TIMEOUT_MS) as client:
        await require_super(client, "downgrade the ensemble")
        return await _cancel(client) if wait_s is None else await _request(client, wait_s)


async def _request(client: Client, wait_s: float) -> tuple[str, tuple[str, ...]]:
    """Request the downgrade. Return the outcome and any obstacles; if there are obstacles, withdraw the request."""
    try:
        await make_parent(client, DOWNGRADE.decode())
        await client.create(ORDER.decode(), downgrade_request.encode(DowngradeRequest(local_user())), acl=SUPER_ACL)
    except NodeExistsError:
        pass  # This command, or an earlier one that did not wait, has already made the request.
    except InvalidAclError:
        raise ClientError(
            "the leader already runs release 0.1.0, or Apache ZooKeeper; go on with the other servers"
        ) from None
    hindrances: tuple[str, ...] | None = None
    with trio.move_on_after(wait_s):
        while hindrances != ():
            await trio.sleep(_POLL_INTERVAL_S)
            hindrances = downgrade_request.decode((await client.get(ORDER.decode()))[0]).hindrances
    if hindrances == ():
        return "servers can now go back to release 0.1.0, one at a time; --cancel reverses this", ()
    await _cancel(client)
    return "nothing was changed", hindrances or ("no leader has accepted the downgrade in time",)


async def _cancel(client: Client) -> tuple[str, tuple[str, ...]]:
    try:
        await client.transaction().delete(ORDER.decode()).delete(DOWNGRADE.decode()).commit()
    except NoNodeError:
        return "there is no downgrade to cancel", ()
    return "cancelled: the ensemble returns to the newest version once all its servers support it", ()


def _parser() -> Parser:
    parser = Parser("downgrade", "Prepare a running ensemble for going back to release 0.1.0.", epilog=_EPILOG)
    parser.add_argument(
        "--cancel", action="store_true", help="cancel the downgrade: the ensemble moves to its newest version again"
    )
    parser.add_timeout("-timeout", "--timeout", default_ms=10_000, text="how long to wait until it becomes possible")
    server_options.add_arguments(parser, server_options.LOCALHOST, is_positional=True)
    return parser
