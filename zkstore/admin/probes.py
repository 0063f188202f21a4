"""Health checks for Kubernetes, for load balancers, and for tools written for ClickHouse Keeper."""

from collections.abc import Iterable
from functools import partial
from typing import Final

from zkstore.net.http import json_text
from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.health.judgement import judge
from zkstore.server.view import ServerView

ADVICE_BY_PATH: Final = dict.fromkeys(
    ("/health", "/healthz", "/healthcheck", "/ping", "/status"),
    "/readyz says whether this server can serve clients, and /livez whether it is alive",
)
"""The paths at which other servers have their health checks."""


def routes(view: ServerView) -> Iterable[Route]:
    """Yield `/livez`, `/readyz` and `/ready`. They also accept OPTIONS, which HAProxy uses by default."""
    for path, handler in (("/livez", _livez), ("/readyz", partial(_readyz, view)), ("/ready", partial(_ready, view))):
        for method in ("GET", "OPTIONS"):
            yield Route(method, path, handler, takes_any_host=True, is_same_for_all=True)


def _why_unready(view: ServerView) -> str:
    """Return why clients should use another server, or "". Anybody may ask, so the reason uses only public facts."""
    if view.is_recovering:
        return "the server is still recovering its data"
    facts = view.facts().public()
    return judge([facts]).unready.get(facts.server_id, "")


async def _readyz(view: ServerView, _: Request) -> Response:
    if reason := _why_unready(view):
        raise HttpError(503, reason)
    return Response(content=b"ok\n")


async def _ready(view: ServerView, _: Request) -> Response:
    """Report readiness in ClickHouse Keeper's JSON format."""
    is_ready = not _why_unready(view)
    details = {"role": view.overview().mode if is_ready else "looking", "hasLeader": is_ready}
    response = {"details": details, "status": "ok" if is_ready else "fail"}
    return json_text.response(response, 200 if is_ready else 503)


async def _livez(_: Request) -> Response:
    """Always report success. A restart would not help a server that is recovering or has no leader."""
    return Response(content=b"ok\n")
