"""Calls the web UI's API on an in-process server, without a browser or a socket."""

import base64
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from zkstore.admin.http_routes import REPORTERS
from zkstore.admin.side_services import word_handlers
from zkstore.client import Acl, Client, connect
from zkstore.net.http.messages import Request, Response
from zkstore.net.http.routes import Routes
from zkstore.net.locality import Locality
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.server.view import ServerView
from zkstore.web import factory

OWNER = {"scheme": "owner"}


class ApiCaller:
    """A caller that keeps its cookie."""

    def __init__(self, opened: factory.WebUi, address: str = "127.0.0.1") -> None:
        self._routes = Routes(opened.routes)
        self._address = address
        self.cookie = ""
        self.headers: dict[str, str] = {}
        near = Locality.OWNER if opened.app.live is None else Locality.LOCAL  # Files are for their owner alone.
        self.locality = near if address == "127.0.0.1" else Locality.UNTRUSTED

    async def ask(self, question: str, /, **query: Any) -> Any:
        """Send a GET request to the API, and return the JSON of its result or error."""
        return await self._value("GET", question, {key: str(value) for key, value in query.items()}, b"")

    async def order(self, order: str, /, **body: Any) -> Any:
        """Likewise for a POST request. `data` is encoded here, and a local login as owner presents the token."""
        if body == OWNER and self.locality is Locality.LOCAL:
            self.locality = Locality.OWNER
            try:
                return await self.order(order, **body)
            finally:
                self.locality = Locality.LOCAL
        if isinstance(body.get("data"), bytes):
            body["data"] = base64.b64encode(body["data"]).decode()
        return await self._value("POST", order, {}, json.dumps(body).encode())

    async def upload(self, name: str, file: bytes, /, **query: Any) -> Any:
        """Likewise for a POST request whose body is a file."""
        return await self._value("POST", name, {key: str(value) for key, value in query.items()}, file)

    async def send(self, method: str, path: str, query: dict[str, str], body: bytes) -> Response:
        """Send any request."""

        async def pieces() -> AsyncIterator[bytes]:
            yield body

        headers = {"cookie": self.cookie, "host": "127.0.0.1", **self.headers}
        request = Request(method, path, query, headers, pieces(), self._address, port=1, locality=self.locality)
        route = self._routes.find(method, path)
        assert len(body) <= route.body_bytes_max, "the server would refuse it"
        response = await route.handle(request)
        self.cookie = response.headers.get("Set-Cookie", self.cookie).partition(";")[0]
        return response

    async def _value(self, method: str, name: str, query: dict[str, str], body: bytes) -> Any:
        response = await self.send(method, f"/api/{name}", query, body)
        content = response.content
        if callable(content):
            pieces: list[bytes] = []

            async def take(piece: bytes) -> None:
                pieces.append(piece)

            await content(take)
            return [json.loads(line) for line in b"".join(pieces).splitlines()]
        return json.loads(content if isinstance(content, bytes) else b"".join(content))


class LiveWebUi:
    """A running server, its web UI, and a client."""

    def __init__(
        self, opened: factory.WebUi, client: Client, port: int, view: ServerView, stop: Callable[[], None], token: str
    ) -> None:
        self.web_ui = opened
        self.view = view
        self.client = client
        self.port = port
        self.stop = stop
        self.token = token

    def browser(self, address: str = "127.0.0.1") -> ApiCaller:
        """Return a new caller, without a cookie."""
        return ApiCaller(self.web_ui, address)

    async def browser_of(self, user: str) -> ApiCaller:
        """Return a new caller with a digest login, whose password is `pw`."""
        browser = self.browser()
        await browser.order("login", scheme="digest", user=user, password="pw")
        return browser

    def stored_acl(self, path: str) -> tuple[Acl, ...]:
        """Return a znode's ACL, whoever may read it."""
        return self.view.member.replica.tree.acl(path.encode())


@asynccontextmanager
async def live_web_ui(directory: Path, **settings: Any) -> AsyncIterator[LiveWebUi]:
    """Run a server with its web UI."""
    settings.setdefault("admin_znodes_need_login", False)  # Most tests use another address for a caller without rights.
    config = Config(data_dir=directory, client_port=0, **settings)
    async with open_service(config) as service, trio.open_nursery() as nursery:
        await nursery.start(service.run)
        service.replica.words.update(word_handlers(config, service.view))
        service.view.reporters |= REPORTERS
        opened = factory.for_server(service)
        assert opened.app.live is not None
        nursery.start_soon(opened.app.live.sessions.run)
        nursery.start_soon(opened.app.live.storage_sessions.run)
        port = service.address[1]
        async with connect(f"127.0.0.1:{port}") as client:
            yield LiveWebUi(opened, client, port, service.view, service.stop, service.token)
        nursery.cancel_scope.cancel()
