"""Gathers one report from every server of the ensemble, so that the web UI of any of them shows all.

The others are asked at the peer port, where servers authenticate each other. A query names the caller's identities, and
each server decides by its own rules what they may see. No password or token is passed on.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, TypeAlias

import trio

from zkstore.limits import PEER_QUERY_BYTES_MAX
from zkstore.model.acl import Identity
from zkstore.net.http.messages import Request
from zkstore.server.cluster.cluster import Cluster
from zkstore.server.http_rights import HttpRights
from zkstore.server.view import ServerView

Fields: TypeAlias = dict[str, Any]
Reporter: TypeAlias = Callable[[ServerView, HttpRights, Mapping[str, str]], Awaitable[Fields]]
"""Returns one server's report for a caller, given the request's parameters."""


class EnsembleReports:
    """Asks all servers for their reports, and answers when another one asks. `reporters` are keyed by name."""

    def __init__(self, view: ServerView, cluster: Cluster, reporters: Mapping[str, Reporter]) -> None:
        self._view, self._cluster, self._reporters = view, cluster, reporters
        cluster.answer_queries(self._answer)

    async def gather(self, name: str, rights: HttpRights, parameters: Mapping[str, str]) -> dict[str, Fields]:
        """Return the reports by server id, this server's first. The report of one that fails has only `trouble`."""
        ensemble, queries = self._view.config().ensemble, self._cluster.queries
        own_id = 1 if ensemble is None else ensemble.server_id
        reports = {str(own_id): await self._reporters[name](self._view, rights, parameters)}
        if queries is None:
            return reports
        from zkstore.net.peers.queries import QueryError  # A standalone server never loads the peer port.

        identities = rights.access.identities
        # Without its login, a caller only sees less.
        bodies = (json.dumps([name, parameters, some]).encode() for some in (identities, identities[:1]))
        body = next(each for each in bodies if len(each) <= PEER_QUERY_BYTES_MAX)

        async def ask(server_id: int) -> None:
            try:
                reply = await queries.ask(server_id, body)
                reports[str(server_id)] = await trio.to_thread.run_sync(lambda: json.loads(zlib.decompress(reply)))
            except QueryError as error:
                reports[str(server_id)] = {"trouble": str(error)}
            except (ValueError, zlib.error):
                reports[str(server_id)] = {"trouble": "has sent an invalid report"}

        async with trio.open_nursery() as nursery:
            for member in self._view.member.members.members:
                if member.server_id != own_id:
                    reports[str(member.server_id)] = {}  # Its place fixes the order.
                    nursery.start_soon(ask, member.server_id)
        return reports

    async def _answer(self, body: bytes) -> bytes:
        name, parameters, identities = json.loads(body)
        address, *logged_in = (Identity(*each) for each in identities)
        rights = HttpRights(self._view, Request("GET", "/", {}, {}, _no_body(), address.id), logged_in)
        report = await self._reporters[name](self._view, rights, parameters)
        return await trio.to_thread.run_sync(lambda: zlib.compress(json.dumps(report).encode(), 1))


async def _no_body() -> AsyncIterator[bytes]:
    yield b""
