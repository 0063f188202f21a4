"""Requests and responses on one HTTP connection, and the timeout of each step."""

import json
from collections.abc import Iterator

import pytest
import trio
from trio.testing import MockClock

from tests.net.http.conftest import BOUNDS, Dial
from zkstore.net.http import events, json_text
from zkstore.net.http.events import ServerSentEvent
from zkstore.net.http.messages import Request, Response, Send

pytestmark = pytest.mark.trio

LAST = b"Connection: close\r\n\r\n"


async def echo(request: Request) -> Response:
    body = await request.read()
    return json_text.response([request.method, request.path, request.query, body.decode()])


def split(response: bytes) -> tuple[bytes, bytes]:
    head, _, body = response.partition(b"\r\n\r\n")
    return head, body


async def test_requests_are_answered_one_after_the_other_however_their_bytes_come(dial: Dial) -> None:
    first = b"GET /a%20b?x=1&x=2&y= HTTP/1.1\r\nHost: localhost\r\n\r\n"
    second = b"POST /c HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n" + LAST + b"hello"
    whole = await dial(echo, 5).ask(first + second)
    assert whole.count(b"HTTP/1.1 200 OK\r\n") == 2
    assert b'["GET", "/a b", {"y": "", "x": "1"}, ""]\n' in whole
    assert whole.endswith(b'["POST", "/c", {}, "hello"]\n')
    by_byte = await dial(echo, 5).ask(*(bytes([byte]) for byte in first + second))
    assert by_byte == whole


async def test_head_is_answered_like_get_without_the_content(dial: Dial) -> None:
    rest = b" / HTTP/1.1\r\nHost: localhost\r\n" + LAST
    got, body = split(await dial(echo).ask(b"GET" + rest))
    assert await dial(echo).ask(b"HEAD" + rest) == got.replace(b"%d" % len(body), b"%d" % (len(body) + 1)) + b"\r\n\r\n"


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"nonsense\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),  # HTTP/1.1 requires a Host
        (b"GET /%ff HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        (b"GET /a/%2e%2e/b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        (b"GET /a%00 HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        (b"GET /?" + b"a&" * 200 + b" HTTP/1.1\r\nHost: a\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"a" * BOUNDS.head_bytes + b"\r\n\r\n", 431),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\n\r\nhello!", 413),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nhel\r\n3\r\nlo!\r\n0\r\n\r\n", 413),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nzzz\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n", 400),
    ],
)
async def test_a_malformed_request_gets_an_error_response(
    dial: Dial, autojump_clock: MockClock, request_: bytes, status: int
) -> None:
    heard = await dial(echo, 5).ask(request_)
    assert heard.startswith(b"HTTP/1.1 %d " % status)


# --- time -----------------------------------------------------------------------------------------


async def test_an_idle_connection_is_closed_without_a_response(dial: Dial, autojump_clock: MockClock) -> None:
    before_s = trio.current_time()
    assert await dial(echo).hear() == b""
    assert trio.current_time() - before_s == pytest.approx(BOUNDS.idle_s)


@pytest.mark.parametrize("is_busy", [False, True])
async def test_at_its_age_limit_an_idle_connection_is_closed_and_a_busy_one_is_told(
    dial: Dial, autojump_clock: MockClock, is_busy: bool
) -> None:
    request = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
    begin_s, client = trio.current_time(), dial(echo)
    for at_s in [*range(0, int(BOUNDS.age_s), 20), *[BOUNDS.age_s - 0.1, BOUNDS.age_s + 0.1] * is_busy]:
        await trio.sleep_until(begin_s + at_s)
        await client.say(request)
    heard = await client.hear()
    assert (heard.count(b"HTTP/1.1 200 "), heard.count(LAST)) == ((32, 1) if is_busy else (30, 0))
    assert trio.current_time() - begin_s == pytest.approx(BOUNDS.age_s, abs=0.2)


async def test_slowly_arriving_headers_must_be_complete_in_time(dial: Dial, autojump_clock: MockClock) -> None:
    client = dial(echo)
    with trio.move_on_after(BOUNDS.idle_s - 1):
        for byte in b"GET /" + b"a" * 1000:
            await client.say(bytes([byte]))
            await trio.sleep(1)
    assert (await client.hear()).startswith(b"HTTP/1.1 408 ")


async def test_a_stalled_body_times_out(dial: Dial, autojump_clock: MockClock) -> None:
    client = dial(echo, 5)
    heard = await client.ask(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhel")
    assert heard.startswith(b"HTTP/1.1 408 ")


async def test_continue_is_sent_once_the_body_is_wanted(dial: Dial) -> None:
    head = b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
    client = dial(echo, 5)
    await client.say(head % 5)
    assert await client.stream.receive_some() == b"HTTP/1.1 100 \r\n\r\n"
    assert (await client.ask(b"hello")).startswith(b"HTTP/1.1 200 ")
    assert (await dial(echo, 5).ask(head % 6)).startswith(b"HTTP/1.1 413 ")
    assert (await dial(echo, 5).ask(head % 0)).startswith(b"HTTP/1.1 100 \r\n\r\nHTTP/1.1 200 ")


# --- streamed responses ---------------------------------------------------------------------------


async def test_a_long_response_is_generated_while_it_is_sent(dial: Dial) -> None:
    made = 0

    async def count(_: Request) -> Response:
        def numbers() -> Iterator[int]:
            nonlocal made
            for number in range(20_000):
                made = number
                yield number

        pairs = (('a\n"\udcff', ["Zoë"]) for _ in range(2))
        return json_text.streamed_response(
            {"numbers": numbers(), "pairs": json_text.Entries(pairs), "none": None}, 200, {}
        )

    client = dial(count)
    await client.say(b"GET / HTTP/1.1\r\nHost: a\r\n" + LAST)
    heard = bytes(await client.stream.receive_some(1000))
    assert made < 19_999
    head, body = split(heard + await client.hear())
    assert b"Transfer-Encoding: chunked" in head
    content = b"".join(chunk for chunk in unchunked(body))
    assert json.loads(content) == {"numbers": list(range(20_000)), "pairs": {'a\n"\udcff': ["Zoë"]}, "none": None}


def unchunked(body: bytes) -> Iterator[bytes]:
    while body != b"0\r\n\r\n":
        size, _, rest = body.partition(b"\r\n")
        yield rest[: int(size, 16)]
        body = rest[int(size, 16) + 2 :]


async def test_a_response_that_fails_midway_is_visibly_truncated(dial: Dial) -> None:
    async def fail(_: Request) -> Response:
        async def produce(send: Send) -> None:
            await send(b"half")
            raise trio.BrokenResourceError

        return Response(content=produce)

    heard = await dial(fail).ask(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert heard.endswith(b"4\r\nhalf\r\n")


async def ticking(_: Request) -> Response:
    async def feed(send: events.Emit) -> None:
        for number in range(1000):
            await send(ServerSentEvent(f"tick\r\n{number}", name="tick\n", id=str(number)))
            await trio.sleep(25)

    return events.response(feed)


async def test_events_come_with_keepalives_until_the_connection_reaches_its_maximum_age(
    dial: Dial, autojump_clock: MockClock
) -> None:
    before_s = trio.current_time()
    head, body = split(await dial(ticking).ask(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"))
    assert b"Content-Type: text/event-stream" in head
    told = b"".join(unchunked(body))
    assert told.startswith(b":\n\nevent: tick \nid: 0\ndata: tick\ndata: 0\n\n:\n\n:\n\nevent: tick \nid: 1\n")
    assert trio.current_time() - before_s == pytest.approx(BOUNDS.age_s)


async def test_events_end_when_their_client_has_gone(dial: Dial, autojump_clock: MockClock) -> None:
    has_begun, has_ended = trio.Event(), trio.Event()

    async def listen(_: Request) -> Response:
        async def feed(_: events.Emit) -> None:
            has_begun.set()
            try:
                await trio.sleep_forever()
            finally:
                has_ended.set()

        return events.response(feed)

    client = dial(listen)
    await client.say(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    await has_begun.wait()
    before_s = trio.current_time()
    await client.stream.aclose()
    await has_ended.wait()
    assert trio.current_time() == before_s
