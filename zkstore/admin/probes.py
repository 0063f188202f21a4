"""Health checks for Kubernetes, for load balancers, and for tools written for ClickHouse Keeper."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from zkstore.net.http import json_text
from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.view import ServerView


def routes(view: ServerView) -> Iterable[Route]:
    """Yield `/livez`, `/readyz` and `/ready`. They also accept OPTIONS, which HAProxy uses by default."""
    for path, handler in (("/livez", _livez), ("/readyz", partial(_readyz, view)), ("/ready", partial(_ready, view))):
        for method in ("GET", "OPTIONS"):
            yield Route(method, path, handler, takes_any_host=True, is_same_for_all=True)


def _is_ready(view: ServerView) -> bool:
    """Return whether the server accepts writes, which in an ensemble means that it is in sync with a leader."""
    return view.is_serving() and not view.is_read_only()


async def _readyz(view: ServerView, _: Request) -> Response:
    if not _is_ready(view):
        raise HttpError(503, _reason(view))
    return Response(content=b"ok\n")


async def _ready(view: ServerView, _: Request) -> Response:
    """Report readiness in ClickHouse Keeper's JSON format."""
    is_ready = _is_ready(view)
    details = {"role": view.overview().mode if is_ready else "looking", "hasLeader": is_ready}
    response = {"details": details, "status": "ok" if is_ready else "fail"}
    return json_text.response(response, 200 if is_ready else 503)


async def _livez(_: Request) -> Response:
    """Always report success. A restart would not help a server that is recovering or has no leader."""
    return Response(content=b"ok\n")


def _reason(view: ServerView) -> str:
    if view.is_read_only():
        return "there is no leader: only reads are served"
    if view.is_recovering:
        return "the server is still recovering its data"
    return "this server is not in sync with a leader"
