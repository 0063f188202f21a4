"""`zkstore downgrade`: makes a running ensemble write only formats that release 0.1.0 can read."""

from __future__ import annotations

from typing import Final

import trio

from zkstore.cli.common import server_options, terminal
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.parsing import Parser
from zkstore.cli.forget import local_user
from zkstore.control.super_requests import downgrade
from zkstore.errors import ZkStoreError

_EPILOG: Final = """\
This command installs nothing and stops no server. It makes the servers write only what release 0.1.0 can read.
You can then replace them one at a time; `zkstore manual upgrade` has the steps. Release 0.1.0 is the last
one with an older format. You don't need this command to roll back to 0.2.0 or later.

The ensemble stays at the lower version until you run --cancel, or until all servers but one are replaced. A
standalone server stays there until you start this release again. If something prevents the downgrade, nothing changes:
  - A server is down. Start it as it was, so that it learns the lower version.
  - A queue's sequence numbers have passed 2147483647. Move the queue to a new znode, and delete the old one. Later,
    stop each server with SIGTERM: it then drops the part of its history that release 0.1.0 cannot read.

You must be the user super (`zkstore manual security`). Without that password, set zkstore.upgradeHold=true on all
servers and restart them one by one. The leader lowers the version when the last one is back.

Exit code 0: the servers can be rolled back; 1: they cannot; 2: wrong usage.

examples:
  zkstore downgrade zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth
  zkstore downgrade zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth --cancel
"""


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    try:
        client = client_of(options.server, options, connect_timeout_ms=10_000)
        wait_s = None if options.cancel else options.timeout / 1000
        outcome, hindrances = trio.run(downgrade, client, local_user(), wait_s)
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


def _parser() -> Parser:
    parser = Parser("downgrade", "Prepare a running ensemble for a rollback to release 0.1.0.", epilog=_EPILOG)
    parser.add_flag("--cancel", text="cancel the downgrade: the ensemble moves to its newest version again")
    parser.add_timeout("-timeout", "--timeout", default_ms=10_000, text="how long to wait until a rollback is possible")
    server_options.add_arguments(parser, server_options.LOCALHOST, is_positional=True)
    return parser
