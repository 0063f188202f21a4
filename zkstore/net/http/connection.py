"""One connection: requests come in one after the other, and each gets its answer; `h11` knows the grammar.

Each step has a timeout: receiving a whole head, receiving the next piece of a body, and sending the next piece of an
answer.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack
from email.utils import formatdate
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

import h11
import trio

from zkstore.net.http import guard, memory
from zkstore.net.http.messages import HttpError, Producer, Request, Response
from zkstore.net.http.slots import Slot

_RECEIVE_BYTES: Final = 1 << 16
_SEND_BYTES: Final = 1 << 16
_ANSWER_COPIES: Final = 2
_BODY_COPIES: Final = 8
"""In pieces, whole, as text, parsed, decoded, and as a request on its way to the client port."""
_STORED_BYTES_MIN: Final = 1 << 40
"""A route that takes bodies this long writes them to disk, or does not read them."""

_WORK_S: Final = 0.004
"""A long answer uses the processor for this long, then pauses for as long."""

_FAREWELL_S: Final = 1.0
"""The time for ending an endless answer, and for the other end to read why it is refused."""

_LATE: Final = "the client took too long to send the request"
_FIELDS_MAX: Final = 100
_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f]")


class Bounds(NamedTuple):
    """What one connection may take.

    Attributes:
        idle_s: for each step, and from an answer to the next request.
        age_s: the connection then ends after the current answer, and an endless answer is cut off. So no caller stays
            for ever at one of several servers, or with a certificate that has expired.
        head_bytes: of a request's first line and its headers.
    """

    idle_s: float = 30.0
    age_s: float = 3600.0
    head_bytes: int = 16 << 10


class Caller(NamedTuple):
    """The other end of a connection; `Request` describes the fields."""

    address: str
    certificate: bytes | None = None
    port: int = 0
    own_port: int = 0
    is_secure: bool = False


class HttpConnection:
    """`respond` gives the answer to a request, whose body may have as many bytes as `body_bytes_max` says. Both may
    raise HttpError."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        caller: Caller,
        bounds: Bounds,
        respond: Callable[[Request], Awaitable[Response]],
        body_bytes_max: Callable[[Request], int],
        slot: Slot,
        lender: Callable[[], memory.Lender | None] = lambda: None,
    ) -> None:
        self._stream = stream
        self._caller = caller
        self._bounds = bounds
        self._respond = respond
        self._body_bytes_max = body_bytes_max
        self._slot = slot
        self._lender = lender
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=bounds.head_bytes)
        self._ends_s = trio.current_time() + bounds.age_s
        self._body_left = 0
        self._unsent = bytearray()
        self._sending = trio.Lock()
        self._is_cut = False  # something was sent in part, so nothing can follow

    async def serve(self) -> None:
        """Serve requests until either side ends the connection.

        Raises trio.BrokenResourceError if the other end is gone or stalls.
        """
        while await self._serve_one():
            self._http.start_next_cycle()
        if self._http.their_state in (h11.SEND_BODY, h11.ERROR):
            await self._take_leave()

    async def _serve_one(self) -> bool:
        """Serve one request, and return whether another may follow."""
        is_head = False
        with ExitStack() as request:
            try:
                head = await self._next_head()
                if head is None:
                    return False
                is_head = head.method == b"HEAD"
                request.enter_context(memory.borrowing(self._lender()))
                response = await self._respond(self._request(head))
                if isinstance(response.content, bytes) and head.method == b"GET":  # A write has happened, and is told.
                    memory.borrow(_ANSWER_COPIES * len(response.content))
            except HttpError as error:
                response = error.response
            await self._send(response, is_head=is_head)
        self._slot.wait()
        return self._http.our_state is h11.DONE and self._http.their_state is h11.DONE

    async def _take_leave(self) -> None:
        """Read on before closing: a close while the other end still sends would destroy the answer."""
        with trio.move_on_after(_FAREWELL_S):
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
            while await self._stream.receive_some(_RECEIVE_BYTES):
                pass

    # --- what comes in ----------------------------------------------------------------------------

    async def _next_head(self) -> h11.Request | None:
        """None if nothing more comes. Raises HttpError."""
        left_s = self._ends_s - trio.current_time()
        with trio.move_on_after(max(0.0, min(self._bounds.idle_s, left_s))):
            while (event := self._next_event()) is h11.NEED_DATA:
                await self._receive()
            return event if isinstance(event, h11.Request) else None
        if self._http.trailing_data[0]:
            raise HttpError(408, _LATE)
        return None

    def _next_event(self) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        try:
            return self._http.next_event()
        except h11.RemoteProtocolError as error:
            raise HttpError(error.error_status_hint, f"this is not a valid HTTP/1.1 request: {error}") from None

    async def _receive(self) -> bool:
        data = bytes(await self._stream.receive_some(_RECEIVE_BYTES))
        self._http.receive_data(data)
        return bool(data)

    def _request(self, head: h11.Request) -> Request:
        """Raises HttpError."""
        if len(head.target) + sum(len(name) + len(value) for name, value in head.headers) > self._bounds.head_bytes:
            raise HttpError(431, f"the request's head is longer than {self._bounds.head_bytes} bytes")
        headers: dict[str, str] = {}
        for name, value in head.headers:
            key, text = name.decode("ascii"), value.decode("latin-1")
            headers[key] = f"{headers[key]}, {text}" if key in headers else text
        method, (path, query) = head.method.decode("ascii"), parse_target(head.target.decode("ascii"))
        request = Request(method, path, query, headers, self._body(), *self._caller)
        self._body_left = self._body_bytes_max(request)
        if int(headers.get("content-length", "0")) > self._body_left:
            raise _too_long()
        return request

    async def _body(self) -> AsyncIterator[bytes]:
        """Raises HttpError where it is too long, or does not go on in time."""
        if self._http.they_are_waiting_for_100_continue:
            self._gather(h11.InformationalResponse(status_code=100, headers=[]))
            await self._flush()
        is_kept = self._body_left < _STORED_BYTES_MIN
        while True:
            event = self._next_event()
            if isinstance(event, h11.Data):
                self._body_left -= len(event.data)
                if self._body_left < 0:
                    raise _too_long()
                if is_kept:
                    memory.borrow(_BODY_COPIES * len(event.data))
                yield bytes(event.data)
            elif event is not h11.NEED_DATA:
                return
            elif not await self._receive_in_time():
                raise HttpError(408, _LATE)

    async def _receive_in_time(self) -> bool:
        with trio.move_on_after(self._bounds.idle_s):
            return await self._receive()
        return False

    # --- what goes out ----------------------------------------------------------------------------

    async def _send(self, response: Response, *, is_head: bool) -> None:
        self._skip_body()
        content = response.content
        headers = {"Date": formatdate(usegmt=True), "Content-Type": response.content_type, **guard.protected(response)}
        if isinstance(content, bytes):
            headers["Content-Length"] = str(len(content))
        if self._http.their_state is not h11.DONE or trio.current_time() >= self._ends_s:
            headers["Connection"] = "close"
        phrase = HTTPStatus(response.status).phrase
        self._gather(h11.Response(status_code=response.status, headers=list(headers.items()), reason=phrase))
        if isinstance(content, bytes):
            if not is_head:
                self._gather(h11.Data(content))
        elif not is_head:
            await self._send_long(content, is_endless=response.is_endless)
        await self._finish()

    def _skip_body(self) -> None:
        """Discard the part of the body that has arrived unread.

        If more is to come, the connection ends after the answer.
        """
        while self._http.their_state is h11.SEND_BODY:
            try:
                if self._next_event() is h11.NEED_DATA:
                    return
            except HttpError:
                return

    async def _send_long(self, content: Iterator[bytes] | Producer, *, is_endless: bool) -> None:
        await self._flush()
        if not callable(content):
            await self._send_pieces(content)
        elif is_endless:
            await self._send_until_gone(content)
        else:
            await content(self._send_piece)

    async def _send_pieces(self, pieces: Iterator[bytes]) -> None:
        gathered, begin_s = bytearray(), time.thread_time()
        for piece in pieces:
            gathered += piece
            took_s = time.thread_time() - begin_s
            if took_s > _WORK_S or len(gathered) > _SEND_BYTES:
                await self._send_piece(gathered)
                await trio.sleep(took_s)
                gathered, begin_s = bytearray(), time.thread_time()
        await self._send_piece(gathered)

    async def _send_until_gone(self, producer: Producer) -> None:
        try:
            async with trio.open_nursery() as nursery:
                nursery.cancel_scope.deadline = self._ends_s
                nursery.start_soon(self._watch, nursery.cancel_scope)
                await producer(self._send_piece)
                nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True, deadline=trio.current_time() + _FAREWELL_S):
                await self._finish()

    async def _watch(self, listening: trio.CancelScope) -> None:
        """Stop the answer when the other end hangs up. Anything else that it sends has to wait."""
        if not await self._receive():
            listening.cancel()

    async def _send_piece(self, piece: bytes | bytearray) -> None:
        async with self._sending:
            self._gather(h11.Data(bytes(piece)))
            await self._flush()

    async def _finish(self) -> None:
        if self._http.our_state is h11.SEND_BODY:
            self._gather(h11.EndOfMessage())
        await self._flush()

    def _gather(self, event: h11.Event) -> None:
        self._unsent += self._http.send(event) or b""

    async def _flush(self) -> None:
        """Raises trio.BrokenResourceError."""
        data, self._unsent = memoryview(self._unsent), bytearray()
        for start in range(0, len(data), _SEND_BYTES):
            if self._is_cut:
                raise trio.BrokenResourceError("the answer has already been cut off")
            self._is_cut = True
            with trio.move_on_after(self._bounds.idle_s):
                await self._stream.send_all(data[start : start + _SEND_BYTES])
                self._is_cut = False
                self._slot.note_progress()
        if self._is_cut:
            raise trio.BrokenResourceError("the client does not read the answer")


def _too_long() -> HttpError:
    return HttpError(413, "the request's body is too large for this path")


class Target(NamedTuple):
    """What the first line of a request asks for: a path and its parameters."""

    path: str
    query: dict[str, str]


def parse_target(text: str) -> Target:
    """Raises HttpError if the text is no path, or a path that a client or a proxy would have normalised."""
    try:
        if text.startswith("/"):
            written, _, query = text.partition("?")
        else:  # the absolute form, as sent to a proxy
            whole = urlsplit(text)
            written, query = whole.path or "/", whole.query
            if whole.scheme not in ("http", "https"):
                raise HttpError(400, "the path of a request must begin with a slash")
        path = unquote(written, errors="strict")
        fields = parse_qsl(query, keep_blank_values=True, errors="strict", max_num_fields=_FIELDS_MAX)
    except ValueError as error:
        raise HttpError(400, f"the URL is not valid: {error}") from None
    if any(step in (".", "..") for step in path.split("/")) or _CONTROL.search(path):
        raise HttpError(400, "the path contains a . or .. segment, or a control character; remove it")
    return Target(path, dict(reversed(fields)))
