"""The `/metrics` route. It reads the values in the server's event loop, and renders the text in a thread."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import trio

from zkstore.net.http.messages import HttpError, Request, Response
from zkstore.net.http.routes import Route
from zkstore.server.http_rights import HttpRights
from zkstore.server.metrics.reading import Reading, for_prometheus
from zkstore.server.view import ServerView
lazy from zkstore.admin.metrics import exposition, process
lazy from zkstore.admin.metrics.process import ProcessMetrics


def routes(view: ServerView, *, is_for_scraping: bool = False) -> Iterable[Route]:
    """Yield the `/metrics` route.

    Metrics that contain znode names go only to local callers, unless this is the dedicated port (`is_for_scraping`).
    """
    scraping = _ScrapeHandler(view, is_for_scraping=is_for_scraping)
    yield Route("GET", "/metrics", scraping.handle, takes_any_host=True, is_same_for_all=is_for_scraping)


async def still_recovering(_: Request) -> Response:
    """Respond to `/metrics` with a 503 while the server is recovering."""
    raise HttpError(503, "the server is still recovering its data; try again when that is done")


class _Rendered(NamedTuple):
    """A rendered response to `/metrics`. Responses are numbered from 1, in the order in which their rendering began."""

    number: int
    response: Response


class _ScrapeHandler:
    def __init__(self, view: ServerView, *, is_for_scraping: bool) -> None:
        self._view = view
        self._is_for_scraping = is_for_scraping
        self._process: ProcessMetrics | None = None
        self._render_lock = trio.Lock()
        self._count = 0
        self._newest: dict[bool, _Rendered] = {}  # The key says whether the response has the names of znodes.

    async def handle(self, request: Request) -> Response:
        if self._view.is_recovering:
            return await still_recovering(request)
        has_names = self._is_for_scraping or HttpRights(self._view, request).is_local

        # A caller reuses a response whose rendering began after the caller arrived. So a burst of requests causes at
        # most two renderings of the same text.
        count_at_arrival = self._count
        async with self._render_lock:
            if has_names not in self._newest or self._newest[has_names].number <= count_at_arrival:
                self._count += 1
                readings = [each for each in for_prometheus(self._view) if has_names or not each.metric.names_znodes]
                content, content_type = await trio.to_thread.run_sync(self._text, readings)
                self._newest[has_names] = _Rendered(self._count, Response(content=content, content_type=content_type))
            return self._newest[has_names].response

    def _text(self, readings: Sequence[Reading]) -> tuple[bytes, str]:
        if self._process is None:
            config = self._view.config()
            self._process = process.ProcessMetrics(config.memory_bytes_max, with_java_names=config.metrics_java_names)
        return exposition.text(readings, self._process), exposition.CONTENT_TYPE
