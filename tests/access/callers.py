"""A server that is set up for the access table in `cases`, and the kinds of caller that connect to it."""

import base64
import http.client
import json
import re
import subprocess
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from tests.authority import Authority
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from zkstore.client.client import Client, connect
from zkstore.client.session.connection import dial_tcp, dial_tls
from zkstore.errors import NodeExistsError
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl, digest_id

PASSWORDS: Final = {"guest": "any:thing", "user": "alice:secret", "admin": "root:toor", "super": "super:most"}
WHO: Final = ("stranger", *PASSWORDS, "local", "owner")

_USER, _ADMIN = (Acl(ALL, "digest", digest_id(PASSWORDS[who].encode())) for who in ("user", "admin"))
_CLOSED_ROOT: Final = (_ADMIN, Acl(READ, "world", "anyone"))
_ACLS: Final = {"/open": OPEN_ACL, "/closed": (_USER,), "/by-address": (Acl(ALL, "ip", "127.0.0.0/8"),)}


def flags(authority: Authority) -> list[str]:
    """Return flags that open every port at an ephemeral number, and leave the access settings at their defaults."""
    return [
        *("--admin-enabled", "true", "--admin-port", "0", "--metrics-host", "127.0.0.1", "--metrics-port", "0"),
        *("--secure-client-host", "127.0.0.1", "--secure-client-port", "0"),
        *("--tls-certificate-file", str(authority.server_file), "--tls-ca-file", str(authority.ca_file)),
        *("--super-digest", digest_id(PASSWORDS["super"].encode()), "--reconfig-enabled", "true"),
        *("--four-letter-words", "srvr", "--admin-command-interval-ms", "3600000"),  # one snapshot is enough
    ]


class Target:
    """A running server that was started with `flags`, with the znodes that the cases use."""

    def __init__(self, port: int, data_dir: Path, log: Path, authority: Authority) -> None:
        def told(words: str) -> int:
            def find() -> list[str]:
                # stdout is in the same folder
                said = "".join(path.read_text() for path in log.parent.glob(f"{log.name}*"))
                return re.findall(words + r"127\.0\.0\.1:(\d+)", said)

            wait_until(find)
            return int(find()[-1])

        self.port = port
        self.secure_port = told("with TLS at ")
        self.http_port = told("answering over HTTP at ")
        self.metrics_port = told("metrics for Prometheus are at http://")
        self.token = (data_dir / "owner-token").read_text().strip()
        self.tls = authority.client_context(authority.client("somebody"))
        self.past_zxid = self.arrange(_fill)

    def arrange[T](self, work: Callable[[Client], Awaitable[T]]) -> T:
        """Run it with all rights. Apache's leader does not know our super user, so log in as the ACLs' users too."""
        return in_session(self.port, work, list(PASSWORDS.values()))

    def set_root(self, *, is_open: bool) -> None:
        """Give `/` the open ACL, or the one that the manual recommends."""
        self.arrange(lambda client: client.set_acl("/", OPEN_ACL if is_open else _CLOSED_ROOT))


async def _fill(client: Client) -> int:
    with suppress(NodeExistsError):  # it was created through another server of the ensemble
        for path, acl in _ACLS.items():
            await client.create(path, f"kept in {path}".encode(), acl=acl)
        # A quota puts its znode's name into /metrics for certain; reads and writes are only sampled.
        await client.create("/zookeeper/quota/open")
        await client.create("/zookeeper/quota/open/zookeeper_limits", b"count=1000,bytes=-1")
        await client.create("/zookeeper/quota/open/zookeeper_stats", b"count=0,bytes=0")
    await client.create("/gone", b"kept in /gone")
    zxid = (await client.set("/open", b"kept in /open")).mzxid
    await client.delete("/gone")
    return zxid


def in_session[T](port: int, work: Callable[[Client], Awaitable[T]], passwords: Sequence[str], tls: Any = None) -> T:
    """Run `work` in a new session, and return its result."""

    async def run() -> T:
        auth = [("digest", each.encode()) for each in passwords]
        async with connect(f"127.0.0.1:{port}", auth=auth, dial=dial_tls(tls) if tls else dial_tcp) as client:
            return await work(client)

    return trio.run(run)


class HttpResult(NamedTuple):
    status: int
    body: bytes
    cookie: str = ""


@dataclass
class Caller:
    """One of `WHO`. `http_port` and `port` are where it connects: the server's own, or a proxy's."""

    who: str
    target: Target
    http_port: int
    port: int
    uses_curl: bool = False
    headers: dict[str, str] = field(default_factory=dict)

    @classmethod
    def direct(cls, who: str, target: Target) -> Caller:
        """Return a caller that connects directly, without a proxy."""
        return cls(who, target, target.http_port, target.port, uses_curl=who == "local").introduced()

    @property
    def passwords(self) -> list[str]:
        return [PASSWORDS[self.who]] if self.who in PASSWORDS else []

    def introduced(self) -> Caller:
        """Present the caller's credentials from now on: a header for commands, and a cookie for the web UI."""
        if self.who == "owner":
            self.headers["Authorization"] = f"Bearer {self.target.token}"
        for password in self.passwords:
            user, _, secret = password.partition(":")
            response = self.post("/api/login", {"scheme": "digest", "user": user, "password": secret})
            assert response.status == 200, response
            self.headers["Cookie"] = response.cookie
            self.headers["Authorization"] = f"Basic {base64.b64encode(password.encode()).decode()}"
        return self

    def post(self, path: str, value: Mapping[str, object], more: Mapping[str, str] = {}) -> HttpResult:
        return self.ask(path, "POST", json.dumps(value), {"Content-Type": "application/json", **more})

    def ask(
        self, path: str, method: str = "GET", body: str | None = None, more: Mapping[str, str] = {}, port: int = 0
    ) -> HttpResult:
        """Send one HTTP request. The caller's own headers override those in `more`."""
        headers, port = {**more, **self.headers}, port or self.http_port
        if self.uses_curl:
            require("curl")
            command = ["curl", "-q", "-sS", "--noproxy", "*", "-X", method, "-w", "%{http_code}"]
            command += [f"-H{name}: {value}" for name, value in headers.items()]
            command += [] if body is None else ["--data-binary", body]
            command.append(f"http://127.0.0.1:{port}{path}")
            said = subprocess.run(command, capture_output=True, check=True, timeout=DEADLINE_S).stdout
            return HttpResult(int(said[-3:]), said[:-3])
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return HttpResult(response.status, response.read(), response.getheader("Set-Cookie", "").partition(";")[0])
