"""The HTTP server on real sockets, with real clients."""

import gc
import http.client
import json
import logging
import shutil
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from itertools import product
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import trio
import trio.testing

from tests.authority import Authority
from tests.waiting import DEADLINE_S, until
from zkstore.net.http import events, json_text, slots
from zkstore.net.http.connection import ConnectionLimits, HttpConnection
from zkstore.net.http.events import ServerSentEvent
from zkstore.net.http.messages import HTML, Request, Response, Send
from zkstore.net.http.parser import RequestParser
from zkstore.net.http.routes import Route, Routes
from zkstore.net.http.server import HttpServer
from zkstore.net.http.wire import Wire
from zkstore.net.listeners import ClientAuth, Encryption, listen
from zkstore.net.tls.certificates import Certificates, TlsSettings

pytestmark = pytest.mark.trio


async def who(request: Request) -> Response:
    return json_text.response(
        {"address": request.address, "local": request.is_local, "shown": request.certificate is not None}
    )


async def count(request: Request) -> Response:
    return json_text.response(sum([len(piece) async for piece in request.body]))


async def page(request: Request) -> Response:
    return Response(content=request.rest.encode(), content_type=HTML)


async def stumble(_: Request) -> Response:
    raise KeyError("a mistake")


async def break_off(_: Request) -> Response:
    async def produce(send: Send) -> None:
        await send(b"half")
        raise KeyError("a mistake")

    return Response(content=produce)


ROUTES = Routes(
    [
        Route("GET", "/who", who),
        Route("POST", "/count", count, body_bytes_max=10 << 20),
        Route("GET", "/change", who, changes=True),
        Route("GET", "/*", page),
        Route("GET", "/stumble", stumble),
        Route("GET", "/break", break_off),
    ]
)


@asynccontextmanager
async def serving(
    encryption: Encryption = Encryption.NONE, routes: Routes = ROUTES, **options: Any
) -> AsyncIterator[int]:
    """Run a server for the duration of the context, and yield its port."""
    listeners = listen("127.0.0.1", 0, None, encryption)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(HttpServer(routes, **options).run, listeners)
        yield listeners[0].address[1]
        nursery.cancel_scope.cancel()


needs_curl = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")


async def curl(*arguments: str) -> str:
    done = await trio.run_process(
        ["curl", "--silent", "--max-time", "60", *arguments], capture_stdout=True, check=False
    )
    return done.stdout.decode()


def ask(port: int, *requests: tuple[str, str, dict[str, str]]) -> list[tuple[int, dict[str, str], bytes]]:
    """Send all requests over one connection."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
        responses = []
        for method, path, headers in requests:
            connection.request(method, path, headers=headers)
            with connection.getresponse() as response:
                responses.append((response.status, dict(response.headers), response.read()))
        return responses


in_thread: Callable[..., Any] = trio.to_thread.run_sync


@needs_curl
async def test_curl_and_python_get_what_they_ask_for(tmp_path: Path) -> None:
    (tmp_path / "body").write_bytes(b"x" * (5 << 20))
    async with serving() as port:
        at = f"http://localhost:{port}"
        assert json.loads(await curl(f"{at}/who")) == {"address": "127.0.0.1", "local": True, "shown": False}
        assert not json.loads(await curl("-H", "X-Forwarded-For: 10.0.0.1", f"{at}/who"))["local"]
        assert await curl("--data-binary", f"@{tmp_path / 'body'}", f"{at}/count") == f"{5 << 20}\n"
        assert await curl("-T", str(tmp_path / "body"), "-X", "POST", "-H", "Expect:", f"{at}/count") == f"{5 << 20}\n"
        assert "HTTP/1.1 200 OK" in await curl("--head", f"{at}/who")
        asked = [("GET", "/a/b", {}), ("DELETE", "/who", {}), ("GET", "/who", {})]
        (first, allowed, last) = await in_thread(ask, port, *asked)
        [told] = await in_thread(ask, port, ("OPTIONS", "/who", {}))
    assert (first[0], first[2]) == (200, b"a/b")
    assert "frame-ancestors 'none'" in first[1]["Content-Security-Policy"]
    assert (allowed[0], allowed[1]["Allow"]) == (405, "GET, HEAD")
    assert (told[0], told[1]["Allow"]) == (200, "GET, HEAD, OPTIONS")
    assert last[0] == 200


@needs_curl
async def test_a_body_that_is_too_long_is_refused_and_the_response_still_arrives(tmp_path: Path) -> None:
    (tmp_path / "body").write_bytes(b"x" * (11 << 20))
    sent = ("-H", "Expect:", "--data-binary", f"@{tmp_path / 'body'}", "-w", "%{http_code}")
    async with serving() as port:
        assert (await curl(*sent, f"http://127.0.0.1:{port}/count")).endswith("413")
        assert (await curl("-H", "Transfer-Encoding: chunked", *sent, f"http://127.0.0.1:{port}/count")).endswith("413")


FOREIGN = {"Origin": "https://evil.example"}
LINK = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}


@pytest.mark.parametrize(
    ("method", "path", "headers", "status"),
    [
        ("GET", "/who", {"Host": "evil.example"}, 421),
        ("GET", "/who", {"Host": "evil.example:8080", "Sec-Fetch-Site": "same-origin"}, 421),
        ("GET", "/who", {"Host": "127.0.0.1.evil.example"}, 421),
        ("GET", "/who", {"Host": "Zk1.Example.:8080"}, 200),
        ("GET", "/who", {"Host": "[::1]:8080"}, 200),
        ("GET", "/who", {"Host": "a.localhost"}, 200),
        ("GET", "/who", FOREIGN, 403),
        ("GET", "/who", {"Origin": "null"}, 403),
        ("GET", "/who", {"Host": "localhost:1", "Origin": "http://localhost:1"}, 200),
        ("GET", "/who", {"Host": "localhost:1", "Origin": "http://localhost:2"}, 403),
        ("POST", "/count", FOREIGN, 403),
        # through a proxy; the browser says that the origin is the same
        ("POST", "/count", {"Sec-Fetch-Site": "same-origin", **FOREIGN}, 200),
        ("GET", "/who", {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}, 403),
        ("GET", "/who", LINK, 200),
        ("GET", "/change", LINK, 403),
        ("GET", "/change", {"Sec-Fetch-Site": "none", "Sec-Fetch-Mode": "navigate"}, 200),
        ("POST", "/count", LINK, 403),
    ],
)
async def test_cross_site_requests_are_refused(method: str, path: str, headers: dict[str, str], status: int) -> None:
    async with serving(names={"zk1.example"}) as port:
        [response] = await in_thread(ask, port, (method, path, headers))
    assert response[0] == status


async def test_a_bug_in_a_handler_costs_one_response_and_one_log_line(caplog: pytest.LogCaptureFixture) -> None:
    async with serving() as port:
        for _ in range(3):
            [response] = await in_thread(ask, port, ("GET", "/stumble", {}))
            assert response[0] == 500
            with pytest.raises(http.client.IncompleteRead):
                await in_thread(ask, port, ("GET", "/break", {}))
        assert (await in_thread(ask, port, ("GET", "/who", {})))[0][0] == 200
    assert [record.levelno for record in caplog.records] == [logging.ERROR] * 2


@needs_curl
async def test_event_streams_end_cleanly_when_the_server_stops() -> None:
    has_told, heard = trio.Event(), []

    async def feed(give: events.Emit) -> None:
        await give(ServerSentEvent("hello"))
        has_told.set()
        await trio.sleep_forever()

    async def tell(_: Request) -> Response:
        return events.response(feed)

    async def listen_to(port: int) -> None:
        command = ["curl", "--silent", "--no-buffer", f"http://127.0.0.1:{port}/events"]
        done = await trio.run_process(command, capture_stdout=True)  # fails if the response is truncated
        heard.append(done.stdout)

    async with trio.open_nursery() as nursery, serving(routes=Routes([Route("GET", "/events", tell)])) as port:
        nursery.start_soon(listen_to, port)
        await has_told.wait()
    assert heard == [b":\n\ndata: hello\n\n"]


# --- TLS ------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.mark.parametrize("encryption", [Encryption.TLS, Encryption.EITHER])
@needs_curl
async def test_https_identifies_the_caller_and_plain_http_is_told_to_use_it(
    authority: Authority, encryption: Encryption
) -> None:
    settings = TlsSettings(authority.server_file, ca_file=authority.ca_file, client_auth=ClientAuth.WANT)
    alice = str(authority.client("alice"))
    async with serving(encryption, certificates=Certificates(settings)) as port:
        https = "--cacert", str(authority.ca_file), f"https://localhost:{port}/who"
        assert not json.loads(await curl(*https))["shown"]
        assert json.loads(await curl("--cert", alice, *https))["shown"]
        plain = await curl(f"http://localhost:{port}/who")
    assert (plain == "this port speaks TLS; use https://\n") is (encryption is Encryption.TLS)


async def test_a_client_whose_certificate_is_refused_is_told_why(authority: Authority, tmp_path: Path) -> None:
    settings = TlsSettings(authority.server_file, ca_file=authority.ca_file, client_auth=ClientAuth.NEED)
    foreign = Authority(tmp_path).client("alice")
    async with serving(Encryption.TLS, certificates=Certificates(settings)) as port:
        for certificate, alert in (None, "CERTIFICATE_REQUIRED"), (foreign, "UNKNOWN_CA"):
            context = authority.client_context(certificate)
            async with await trio.open_ssl_over_tcp_stream("127.0.0.1", port, ssl_context=context) as stream:
                await stream.send_all(b"GET /who HTTP/1.1\r\nHost: localhost\r\n\r\n")
                with pytest.raises(trio.BrokenResourceError) as refused:
                    await stream.receive_some()
            assert f"ALERT_{alert}" in str(refused.value.__cause__)


async def test_a_revocation_closes_the_open_connection_of_that_certificate(authority: Authority) -> None:
    alice, crl = authority.client("alice"), authority.revoke(authority.client("earlier"))
    certificates = Certificates(TlsSettings(authority.server_file, ca_file=authority.ca_file, crl_file=crl))
    context, bounds = authority.client_context(alice), ConnectionLimits(idle_s=2 * DEADLINE_S)
    async with (
        serving(Encryption.TLS, certificates=certificates, bounds=bounds) as port,
        await trio.open_ssl_over_tcp_stream("127.0.0.1", port, ssl_context=context, https_compatible=True) as stream,
    ):
        await stream.send_all(b"GET /who HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
        authority.revoke(alice)
        certificates.refresh(even_if_unchanged=True)
        with trio.fail_after(DEADLINE_S), suppress(trio.BrokenResourceError):
            async for _ in stream:
                pass


async def test_a_handshake_that_times_out_is_closed_without_a_warning(
    authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    certificates = Certificates(TlsSettings(authority.server_file, client_auth=ClientAuth.NONE))
    async with (
        serving(Encryption.TLS, certificates=certificates, bounds=ConnectionLimits(idle_s=0.05)) as port,
        await trio.open_tcp_stream("127.0.0.1", port) as caller,
    ):
        await caller.send_all(b"\x16")
        with trio.fail_after(DEADLINE_S), suppress(trio.BrokenResourceError):
            assert await caller.receive_some() == b""
    assert caplog.messages == []


async def test_other_tasks_run_between_any_two_handlers() -> None:
    rounds, seen = [0], []

    async def note(_: Request) -> Response:
        seen.append(rounds[0])
        return Response()

    async def count_rounds() -> None:
        while True:
            rounds[0] += 1
            await trio.lowlevel.checkpoint()

    async with serving(routes=Routes([Route("GET", "/", note, is_same_for_all=True)])) as port:
        with ExitStack() as stack:
            callers = [stack.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(30)]
            await trio.testing.wait_all_tasks_blocked()
            for caller in callers:
                caller.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(count_rounds)
                with trio.fail_after(DEADLINE_S):
                    while len(seen) < len(callers):
                        await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
    # Within a round, trio runs its tasks in any order. So two neighbours may see the same count.
    assert max(Counter(seen).values()) <= 2


# --- crowds and ended connections -----------------------------------------------------------------


async def test_a_probe_gets_through_more_kept_connections_than_there_are_slots_and_none_is_cut_off() -> None:
    def ask_in_turn(port: int) -> list[int]:
        with ExitStack() as stack:
            crowd = [stack.enter_context(closing(http.client.HTTPConnection("127.0.0.1", port))) for _ in range(40)]
            statuses = []
            for connection in crowd * 3:
                connection.request("POST", "/count", b"")  # A client cannot repeat this on a broken connection.
                with connection.getresponse() as response:
                    response.read()
                    statuses.append(response.status)
            return statuses

    with mock.patch.object(slots, "GRACE_S", 2 * DEADLINE_S):
        async with serving(connections_max=16) as port:
            with trio.fail_after(DEADLINE_S):
                assert await in_thread(ask_in_turn, port) == [200] * 120


async def test_a_probe_gets_through_a_silent_crowd(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slots, "GRACE_S", 0.05)
    async with serving(connections_max=8, bounds=ConnectionLimits(idle_s=2 * DEADLINE_S)) as port:
        with ExitStack() as stack:
            for number in range(60):
                stack.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(b"GET /"[: number % 3])
            [(status, _, _)] = await in_thread(ask, port, ("GET", "/who", {}))
    assert status == 200


@pytest.mark.own_process
async def test_no_kind_of_ended_connection_leaves_anything_to_the_garbage_collector(authority: Authority) -> None:
    get, post = b"GET /who HTTP/1.1\r\nHost: localhost\r\n", b"POST /count HTTP/1.1\r\nHost: localhost\r\n"
    requests = [
        b"",
        get,
        get + b"\r\n",
        get + b"Host: again\r\n\r\n",
        get + b"Origin: null\r\n\r\n",
        get + b"Connection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        b"nonsense\r\n\r\n",
        post + b"Content-Length: 5\r\n\r\nhel",
        post + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
        post + b"Transfer-Encoding: chunked\r\n\r\nzzz\r\n",
    ]
    trusting, distrusting = authority.client_context(), ssl.create_default_context()

    def visit(port: int) -> None:
        for request, context in product([*requests, b"\x16\x03\x01\0\1x"], (None, trusting, distrusting)):
            with ExitStack() as stack, suppress(OSError):
                caller = stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S))
                if context is not None:
                    caller = stack.enter_context(context.wrap_socket(caller, server_hostname="localhost"))
                caller.sendall(request)
                caller.shutdown(socket.SHUT_WR)
                while caller.recv(1 << 16):
                    pass

    def left() -> list[type]:
        kinds = (Wire, HttpConnection, RequestParser, Request, slots.Slot, ssl.SSLObject)
        return [type(each) for each in gc.get_objects() if type(each) in kinds]

    certificates = Certificates(TlsSettings(authority.server_file, client_auth=ClientAuth.NONE))
    async with serving(Encryption.EITHER, certificates=certificates) as port:
        gc.collect()
        gc.disable()
        try:
            await in_thread(visit, port)
            await until(lambda: not left(), left)
        finally:
            gc.enable()
