"""Server-sent events: an endless response that browsers read with `EventSource`.

Source: HTML standard, "Server-sent events".
"""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

import trio

from zkstore.net.http.messages import Response, Send

_KEEPALIVE_INTERVAL_S: Final = 10.0
"""The keepalive interval, shorter than the idle timeouts of proxies. Writing also detects a dead client."""


class ServerSentEvent(NamedTuple):
    r"""One event. `data` arrives unchanged, except that line endings become \n.

    Scripts subscribe by `name`. A browser sends `id` back as `Last-Event-ID` when it reconnects.
    """

    data: str
    name: str = ""
    id: str = ""

    def encode(self) -> bytes:
        """Return the event in its wire format."""
        head = "".join(
            f"{key}: {_on_a_line(value)}\n" for key, value in (("event", self.name), ("id", self.id)) if value
        )
        lines = self.data.replace("\r\n", "\n").replace("\r", "\n").split("\n")
        return (head + "".join(f"data: {line}\n" for line in lines) + "\n").encode("utf-8", "replace")


Emit = Callable[[ServerSentEvent], Awaitable[None]]

Feed = Callable[[Emit], Awaitable[None]]
"""Passes events to the given function, until it is cancelled or runs out of events."""


def response(feed: Feed) -> Response:
    """Return a response that streams the events of `feed`. When it ends, browsers reconnect after a few seconds."""

    async def produce(send: Send) -> None:
        await send(b":\n\n")  # This comment makes `EventSource` report the connection as open immediately.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_keep_alive, send)
            await feed(lambda event: send(event.encode()))
            nursery.cancel_scope.cancel()

    return Response(
        content=produce,
        content_type="text/event-stream",
        headers={"X-Accel-Buffering": "no"},  # nginx would otherwise buffer the events
        is_endless=True,
    )


async def _keep_alive(send: Send) -> None:
    while True:
        await trio.sleep(_KEEPALIVE_INTERVAL_S)
        await send(b":\n\n")


def _on_a_line(text: str) -> str:
    return "".join(" " if character in "\r\n\0" else character for character in text)
