"""Takes a command from the client port to a server's HTTP port, with the user's own login."""

import argparse
from collections.abc import Callable

import trio

from zkstore.cli.common import admin_options
from zkstore.cli.common.connecting import client_of
from zkstore.client import connect_string
from zkstore.control import web_history
from zkstore.control.web_history import Contact, WebServer


def read[T](options: argparse.Namespace, path: str, work: Callable[[WebServer], T], *, asks_others: bool = True) -> T:
    """Call `work`, which must write nothing, at the first server that answers. Raises ZkStoreError.

    Without `asks_others`, only the server whose client port has answered is asked.
    """

    async def make_contact() -> Contact:
        async with client_of(options.server, options) as client:
            return await web_history.contact(client, path)

    # A request carries one login, and SASL's always gives the right to history.
    logins = sorted(options.auth, key=lambda login: login[0] != "sasl")
    http = admin_options.client(argparse.Namespace(**vars(options) | {"auth": logins}))
    known = trio.run(make_contact)
    servers = [
        each for each in connect_string.parse(options.server).addresses if asks_others or str(each) == known.server
    ]
    return web_history.on_any_server(http, servers, known, work, has_port=bool(options.admin_port))
