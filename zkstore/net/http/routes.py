"""Which handler answers a request: by its path, then by its method."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from zkstore.model.escaping import cut
from zkstore.net.http.messages import Handler, HttpError, Request, Response

_READING: Final = ("GET", "HEAD")


class Route(NamedTuple):
    """What is asked for by `method` at `path`.

    Attributes:
        method: GET stands for HEAD, too.
        path: exactly this one; if it ends with `*`, all that begin so, of which the longest counts.
        body_bytes_max: a longer request is refused.
        changes: whether it changes something, as any method but GET may. Links and pictures on foreign pages cannot
            reach it.
        takes_any_host: it tells a stranger nothing but figures, so it answers whatever name it is asked by, and
            however many other requests wait.
        takes_any_origin: it is a file of zkstore's own, the same for everybody.
        is_same_for_all: the handler need not know who asks, which can take milliseconds to find out.
        is_stream: its answer is endless.
    """

    method: str
    path: str
    handler: Handler
    body_bytes_max: int = 0
    changes: bool = False
    takes_any_host: bool = False
    takes_any_origin: bool = False
    is_same_for_all: bool = False
    is_stream: bool = False

    @property
    def is_safe(self) -> bool:
        """Whether a link on any page may lead to this route."""
        return self.method == "GET" and not self.changes

    async def answer(self, request: Request) -> Response:
        """The handler's response to a request."""
        rest = request.path[len(self.path) - 1 :] if self.path.endswith("*") else ""
        return await self.handler(replace(request, rest=rest))


async def _tell(allowed: Iterable[str], _: Request) -> Response:
    return Response(headers={"Allow": ", ".join(allowed)})


class Routes:
    """All routes of a server; of two with the same method and path the last one counts."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self._by_path: dict[str, dict[str, Route]] = {}
        for route in routes:
            self._by_path.setdefault(route.path, {})[route.method] = route
        self._open = sorted((path for path in self._by_path if path.endswith("*")), key=len, reverse=True)

    def find(self, method: str, path: str) -> Route:
        """The route for a request. Raises HttpError: 404 if there is none, 405 if there is by other methods.

        OPTIONS, by which load balancers ask whether a server is there, is answered wherever there is something.
        """
        by_method = self._by_path.get(path)
        if by_method is None:
            pattern = next((each for each in self._open if path.startswith(each[:-1])), None)
            if pattern is None:
                raise HttpError(404, f"there is nothing at {cut(path)}")
            by_method = self._by_path[pattern]
        route = by_method.get("GET" if method in _READING else method)
        if route is None:
            allowed = sorted({*by_method, *(_READING if "GET" in by_method else ())})
            if method == "OPTIONS":
                return Route(method, path, partial(_tell, [*allowed, method]), takes_any_host=True)
            raise HttpError(405, f"{cut(path)} accepts only {' or '.join(allowed)}", {"Allow": ", ".join(allowed)})
        return route
