"""Gathers a report from every server of the ensemble, so that the web UI and the commands need to ask only one server.

That server asks the other members at the peer port, where servers authenticate each other. A query names the caller's
identities, and each member decides by its own rules what that caller may see. No password or token is passed on.

`view.queries` sends the queries. It is None if this server is not in a zkstore ensemble, and so has nobody to ask.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import trio

from zkstore.consensus.membership import host_and_port
from zkstore.limits import PEER_QUERY_BYTES_MAX
from zkstore.model.acl import SUPER, Identity
from zkstore.net.http.messages import Request
from zkstore.server.http_rights import HttpRights
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView
lazy from zkstore.net.peers.queries import NO_HTTP, QueryError

SESSIONS_REPORT: Final = "sessions"
_IS_STRANGER: Final = "is_stranger"
"""A parameter of every query. Only the server that the caller has connected to can tell."""

type Fields = dict[str, Any]
type Reporter = Callable[[ServerView, HttpRights, Mapping[str, str]], Awaitable[Fields]]
"""Returns one server's report for a caller, given the request's parameters."""


async def gather(view: ServerView, name: str, rights: HttpRights, parameters: Mapping[str, str]) -> dict[str, Fields]:
    """Return the reports by server id, this server's first. If a server fails, its report has the field `trouble`."""
    ensemble = view.config().ensemble
    own_id = 1 if ensemble is None else ensemble.server_id
    reports = {str(own_id): await view.reporters[name](view, rights, parameters)}

    async def add(server_id: int) -> None:
        reports[str(server_id)] = await ask(view, server_id, name, rights, parameters)

    members = () if view.queries is None else view.member.members.members
    async with trio.open_nursery() as nursery:
        for member in members:
            if member.server_id != own_id:
                reports[str(member.server_id)] = {}  # A placeholder, so that the order does not depend on the replies.
                nursery.start_soon(add, member.server_id)
    return reports


async def listed(view: ServerView, name: str, rights: HttpRights, parameters: Mapping[str, str]) -> list[Fields]:
    """Return the reports in the order of the ids. Each gains the fields of `about`."""
    reports = {int(key): report for key, report in (await gather(view, name, rights, parameters)).items()}
    return [reports[key] | about(view, key, reports[key].get("client_port")) for key in sorted(reports)]


def about(view: ServerView, server_id: int, client_port: int | None) -> Fields:
    """Return the fields that identify a server: `server_id`, and for a member also `host`, `name` and `is_voter`.

    `name` is the server's client address, if its port is known from `client_port` or from its server.N line.
    """
    member = None if view.queries is None else view.member.members.by_id.get(server_id)
    if member is None:
        return {"server_id": server_id}

    host = member.addresses[0].host
    client_address = member.client or member.secure_client
    port = client_port
    if not port and client_address is not None:
        port = client_address.port
    name = host_and_port(host, port) if port else f"server {server_id} at {host}"
    return {"server_id": server_id, "host": host, "name": name, "is_voter": member.is_voter}


async def ask(view: ServerView, server_id: int, name: str, rights: HttpRights, parameters: Mapping[str, str]) -> Fields:
    """Return one member's report, which may be this server's. If another member fails, the report has `trouble`."""
    queries = view.queries
    if server_id == view.member.peer.state.settings.server_id:
        return await view.reporters[name](view, rights, parameters)
    if queries is None or server_id not in view.member.members.by_id:
        return {"trouble": "is no member"}
    # If the identities do not fit into a query, send only the caller's address, and SUPER if the caller has it.
    # The caller then merely sees less.
    address = rights.identities[0]
    fewer_identities = (address, SUPER) if rights.is_super else (address,)
    passed_on = {**parameters, _IS_STRANGER: json.dumps(rights.is_stranger)}
    bodies = (json.dumps([name, passed_on, some]).encode() for some in (rights.identities, fewer_identities))
    try:
        reply = await queries.ask(server_id, next(each for each in bodies if len(each) <= PEER_QUERY_BYTES_MAX))
        return await report_thread.run(lambda: dict(json.loads(zlib.decompress(reply))))
    except QueryError as error:
        if error.is_unsupported:
            return {"trouble": str(error), "is_unsupported": True}
        return {"trouble": str(error)}
    except ValueError, TypeError, zlib.error:
        return {"trouble": "has sent an invalid report"}


async def answer(view: ServerView, body: bytes) -> bytes:
    """Answer another member's query. Raises QueryError."""
    name, parameters, identities = json.loads(body)
    address, *logged_in = (Identity(*each) for each in identities)
    if name not in view.reporters:
        raise QueryError(NO_HTTP)
    rights = rights_of(view, address.id, logged_in, is_vouched_for=parameters.pop(_IS_STRANGER, None) == "false")
    report = await view.reporters[name](view, rights, parameters)
    return await report_thread.run(lambda: zlib.compress(json.dumps(report).encode(), level=1))


def rights_of(
    view: ServerView, address: str, logged_in: Sequence[Identity], *, is_vouched_for: bool = False
) -> HttpRights:
    """Return the rights of a caller that has not connected to this server's HTTP port."""
    return HttpRights(view, Request("GET", "/", {}, {}, _no_body(), address), logged_in, is_vouched_for=is_vouched_for)


async def _no_body() -> AsyncIterator[bytes]:
    yield b""
