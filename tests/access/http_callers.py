"""A caller of the HTTP port that keeps its cookie and its connection, as a browser does."""

import http.client
import json
import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

from tests.access.callers import HttpResult
from tests.waiting import DEADLINE_S

BROKEN = (OSError, http.client.HTTPException)


class Tab:
    """Calls the server that runs on `data_dir`. Use it as a context manager."""

    def __init__(self, data_dir: Path, authorization: str = "", tls: ssl.SSLContext | None = None) -> None:
        self.headers = {"Authorization": authorization} if authorization else {}
        self._port = urlsplit((data_dir / "owner-link").read_text()).port
        self._tls = tls
        self._for_requests, self._for_stream = self._connection(), self._connection()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._for_requests.close()
        self._for_stream.close()

    def _connection(self) -> http.client.HTTPConnection:
        if self._tls is None:
            return http.client.HTTPConnection("127.0.0.1", self._port, timeout=DEADLINE_S)
        return http.client.HTTPSConnection("127.0.0.1", self._port, timeout=DEADLINE_S, context=self._tls)

    def ask(self, path: str, method: str = "GET", body: str | None = None) -> HttpResult:
        """Send a request. If the server has closed the kept connection, open a new one."""
        try:
            return self._exchange(path, method, body)
        except BROKEN:
            self._for_requests.close()
            return self._exchange(path, method, body)

    def _exchange(self, path: str, method: str, body: str | None) -> HttpResult:
        self._for_requests.request(method, path, body, self.headers)
        response = self._for_requests.getresponse()
        if cookie := response.getheader("Set-Cookie"):
            self.headers["Cookie"] = cookie.partition(";")[0]
        return HttpResult(response.status, response.read())

    def post(self, name: str, /, **fields: object) -> HttpResult:
        return self.ask(f"/api/{name}", "POST", json.dumps(fields))

    def log_in(self, scheme: str, user: str, password: str) -> HttpResult:
        return self.post("login", scheme=scheme, user=user, password=password)

    def watch(self, *paths: str) -> Iterator[str]:
        """Open the stream of live updates. It yields each of these existing paths now, and again when it changes."""
        name = str(id(self))
        self._for_stream.request("GET", f"/api/live?id={name}", headers=self.headers)
        response = self._for_stream.getresponse()
        assert response.status == self.post("show", id=name, znodes=dict.fromkeys(paths)).status == 200
        return _changed_paths(response)


def _changed_paths(response: http.client.HTTPResponse) -> Iterator[str]:
    with response, suppress(ConnectionError, ssl.SSLError, http.client.IncompleteRead):
        for line in response:
            if line.startswith(b'data: {"path"') and b'"closed"' not in line:  # That only makes a page drop its value.
                yield json.loads(line.removeprefix(b"data: "))["path"]
