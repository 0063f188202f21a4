"""Calls the admin HTTP routes of a fake server directly, without a socket."""

import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl

import trio

from zkstore.admin.commands.routes import routes
from zkstore.admin.http_routes import Source
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.http.routes import Routes
from zkstore.net.locality import Locality, names_a_proxy
from zkstore.server.view import ServerView


@dataclass(frozen=True)
class HttpResult:
    """An HTTP response."""

    status: int
    headers: dict[str, str]
    content: bytes

    @property
    def fields(self) -> dict[str, Any]:
        """Return the JSON fields of a command's response."""
        value: dict[str, Any] = json.loads(self.content)
        return value


def ask(view: ServerView, target: str, method: str = "GET", **more: Any) -> HttpResult:
    """Like `ask_in_trio`, for a test without an event loop."""
    return trio.run(lambda: ask_in_trio(view, target, method, **more))


async def ask_in_trio(
    view: ServerView,
    target: str,
    method: str = "GET",
    *,
    source: Source = routes,
    address: str = "127.0.0.1",
    body: bytes = b"",
    **headers: str,
) -> HttpResult:
    """Request a path with its query from one group of routes. For commands, give the part after /commands."""
    locality = Locality.LOCAL if address == "127.0.0.1" and not names_a_proxy(headers) else Locality.UNTRUSTED
    path, _, query = target.partition("?")
    path = f"/commands{path}" if source is routes else path

    async def pieces() -> AsyncIterator[bytes]:
        yield body

    request = Request(method, path, dict(parse_qsl(query)), headers, pieces(), address, locality=locality)
    try:
        response = await Routes(source(view)).find(method, request.path).handle(request)
    except HttpError as error:
        response = error.response
    sent: list[bytes] = []

    async def send(piece: bytes) -> None:
        sent.append(piece)

    if callable(response.content):
        await response.content(send)
    elif isinstance(response.content, Iterator):
        sent.extend(response.content)
    else:
        sent.append(response.content)
    return HttpResult(response.status, dict(response.headers), b"".join(sent))
