"""The parser understands what h11 does, however the bytes are split. It may refuse more, but never reads otherwise."""

from collections.abc import Iterable
from itertools import pairwise
from random import Random
from typing import NamedTuple

import h11
import pytest

from zkstore.net.http.messages import HttpError
from zkstore.net.http.parser import RequestParser

HEAD_BYTES = 4096
GET = b"GET / HTTP/1.1\r\nHost: a\r\n"
PUT = b"PUT / HTTP/1.1\r\nHost: a\r\n"
CHUNKED = PUT + b"Transfer-Encoding: chunked\r\n\r\n"

HEADERS = [
    b"Accept: */*",
    b"accept:text/plain",
    b"X-Empty:",
    b"X-Blank:  \t ",
    b"X-Padded: \t a  b \t",
    b"Authorization: digest zo\xc3\xab:\xff",
    b'If-Match: "1-2", W/"3"',
    b"Connection: keep-alive",
    b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c",
    b"Upgrade: websocket",
    b"Proxy-Connection: close",
    b"Expect: 100-continue",
    b"X-Content-Length: 7",
]
DATA = [b"a", b"\r\n", b"\n", b"\r\n\r\n", b"0\r\n\r\n", b"\0\xff", GET + b"\r\n", b"x" * 300]
DAMAGE = [
    *(bytes([byte]) for byte in b"\r\n \t:;,0159aF+-\0\x0b\x7f\xff"),
    b"",
    b"\r\n",
    b"\r\n ",
    b"\r\nHost: b",
    b"\r\nContent-Length: 3",
    b"\r\nTransfer-Encoding: chunked",
    b"\r\nTransfer-Encoding: ",
]


class Message(NamedTuple):
    method: str
    target: str
    is_http_1_0: bool
    headers: dict[str, str]
    body: bytes
    is_last: bool


def ours(pieces: Iterable[bytes]) -> tuple[list[Message], int | None]:
    """Return the complete requests, and the status of the refusal that has followed them."""
    parser, found, body = RequestParser(HEAD_BYTES), [], b""
    try:
        for piece in pieces:
            parser.unread += piece
            while parser.method or parser.parse_head():
                body += parser.parse_body()
                if not parser.is_complete:
                    break
                found.append(
                    Message(parser.method, parser.target, parser.is_http_1_0, parser.headers, body, parser.is_last)
                )
                if parser.is_last:
                    return found, None
                parser.begin()
                body = b""
    except HttpError as error:
        return found, error.response.status
    return found, None


def theirs(data: bytes) -> tuple[list[Message], bool]:
    """Return the complete requests, and whether a refusal has followed them."""
    found = []
    while data := data.lstrip(b"\r\n"):  # RFC 9112, 2.2 allows empty lines before a request, which h11 refuses.
        server = h11.Connection(h11.SERVER)
        server.receive_data(data)
        events = []
        try:
            while not events or not isinstance(events[-1], h11.EndOfMessage):
                events.append(server.next_event())
                if events[-1] is h11.NEED_DATA:
                    return found, False
        except h11.RemoteProtocolError:
            return found, True
        head, *parts, _ = events
        names = dict.fromkeys(name for name, _ in head.headers)
        headers = {
            name.decode(): b", ".join(value for each, value in head.headers if each == name).decode("latin-1")
            for name in names
        }
        is_http_1_0 = head.http_version == b"1.0"
        is_last = not server._cstate.keep_alive
        body = b"".join(part.data for part in parts)
        found.append(Message(head.method.decode(), head.target.decode(), is_http_1_0, headers, body, is_last))
        if is_last:
            break
        data, _ = server.trailing_data
    return found, False


def drawn_request(chance: Random) -> bytes:
    method = chance.choice([b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS"])
    target = chance.choice([b"/", b"/a/%C3%AB?wait=5s&x", b"/a;b=c", b"http://a:1/b?c"])
    is_http_1_0 = chance.random() < 0.05
    lines = [b"Host: a", *chance.choices(HEADERS, k=chance.randrange(5))]
    if chance.random() < 0.05:
        lines.append(chance.choice([b"Connection: close", b"connection: TE, Close"]))

    parts = [b"".join(chance.choices(DATA, k=chance.randint(1, 3))) for _ in range(chance.randrange(4))]
    framing = chance.choice(["none", "length", "length" if is_http_1_0 else "chunks"])
    body = b""
    if framing == "length":
        body = b"".join(parts)
        lines.append(chance.choice([b"Content-Length: %d", b"content-length:00%d "]) % len(body))
    elif framing == "chunks":
        lines.append(b"Transfer-Encoding: chunked")
        for part in parts:
            body += chance.choice([b"%x", b"0%X", b"%x;a=b", b'%x;a="b c"']) % len(part) + b"\r\n%b\r\n" % part
        body += b"0\r\n" + chance.choice([b"", b"", b"Authorization: digest super:pw\r\n"]) + b"\r\n"
    chance.shuffle(lines)
    return b"%b %b HTTP/1.%d\r\n%b\r\n\r\n%b" % (method, target, not is_http_1_0, b"\r\n".join(lines), body)


def split(data: bytes, chance: Random) -> list[bytes]:
    count = chance.choice([0, 1, 5, len(data) // 3, len(data) - 1])
    cuts = [0, *sorted(chance.sample(range(1, len(data)), count)), len(data)]
    return [data[start:end] for start, end in pairwise(cuts)]


@pytest.mark.parametrize("seed", range(4))
def test_pipelined_requests_that_are_split_at_any_byte_mean_what_they_mean_to_h11(seed: int) -> None:
    chance = Random(seed)
    for _ in range(150):
        requests = [drawn_request(chance) for _ in range(2)]
        requests.append(requests[0].replace(b" HTTP/1.", b"-again HTTP/1.", 1))
        data = b"".join(chance.choices(requests, k=chance.randint(1, 5)))
        expected, is_refused = theirs(data)
        assert expected and not is_refused
        assert ours(split(data, chance)) == (expected, None), data


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(each, marks=pytest.mark.long) for each in range(4, 200))])
def test_a_damaged_request_is_refused_or_means_what_it_means_to_h11(seed: int) -> None:
    chance = Random(seed)
    for _ in range(500):
        first = drawn_request(chance)
        data = first + chance.choice([first, drawn_request(chance)])
        for _ in range(chance.randint(1, 2)):
            at = chance.choice([chance.randrange(len(data)), data.find(b"\r\n", chance.randrange(len(data)))])
            data = data[:at] + chance.choice(DAMAGE) + data[at + chance.randrange(3) :]
        found, refusal = ours([data])
        expected, _ = theirs(data)
        assert found == (expected if refusal is None else expected[: len(found)]), data
        found_in_pieces, _ = ours(split(data, chance))
        assert found_in_pieces == expected[: len(found_in_pieces)], data


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"\x16\x03\x01", 400),  # A TLS client must not have to wait for a timeout.
        (b"GET / HTTP/1.1\nHost: a\n\n", 400),
        (GET + b"X: a\n\nY: b\r\n\r\n", 400),
        (GET + b"X: a\r\n b\r\n\r\n", 400),
        (GET + b"X : a\r\n\r\n", 400),
        (GET + b"Host: a\r\n\r\n", 400),
        (b"GET / HTTP/2.0\r\nHost: a\r\n\r\n", 400),
        (b"GET / RTSP/1.0\r\nHost: a\r\n\r\n", 400),
        (b"GET /\r\n\r\n", 400),
        ("GET /ë HTTP/1.1\r\nHost: a\r\n\r\n".encode(), 400),
        (PUT + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab", 400),
        (PUT + b"Content-Length: " + b"9" * 30 + b"\r\n\r\n", 400),
        (PUT + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
        (CHUNKED.replace(b"1.1", b"1.0") + b"0\r\n\r\n", 400),
        (CHUNKED.replace(b"chunked", b"gzip, chunked") + b"0\r\n\r\n", 501),
        (GET + b"X: a\r\n" * HEAD_BYTES, 431),
        (CHUNKED + b"1;" + b"a" * 3 * HEAD_BYTES + b"\r\na\r\n0\r\n\r\n", 431),
        (CHUNKED + b"1\r\na\r\n0\r\nX: " + b"a" * 3 * HEAD_BYTES + b"\r\n\r\n", 431),
    ],
    ids=lambda value: repr(value)[:60],
)
def test_an_ambiguous_or_endless_request_is_refused(data: bytes, status: int) -> None:
    assert ours([data]) == ours(bytes([byte]) for byte in data) == ([], status)


@pytest.mark.parametrize("trailer", [b"", b"X: y\r\n"])
@pytest.mark.parametrize("parts", [1, 2])
def test_a_chunked_body_of_any_size_leaves_the_next_request_whole(trailer: bytes, parts: int) -> None:
    for size in range(parts * HEAD_BYTES - 30, parts * HEAD_BYTES + 5):  # The body is parsed in such parts.
        data = CHUNKED + b"%x\r\n%b\r\n0\r\n%b\r\n" % (size, b"x" * size, trailer) + GET + b"\r\n"
        found, status = ours([data])
        assert ([(each.method, len(each.body)) for each in found], status) == ([("PUT", size), ("GET", 0)], None)
