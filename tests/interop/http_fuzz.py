"""Generates HTTP requests that are valid except for a field or two, so that they get past the first checks."""

import base64
import gzip
import json
import re
from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

from zkstore.admin import http_routes
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.server.service import Service
from zkstore.web import factory

DEEP_PATH: Final = "/deep" + "/a" * 1_500
DEEP_JSON: Final = "[" * 20_000 + "]" * 20_000

_LEFT_OUT: Final = sentinel("_LEFT_OUT")
_HEAD: Final = '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n'
_OPEN: Final = [{"scheme": "world", "id": "anyone", "may": ["create", "delete", "read", "write", "admin"]}]
_PATHS: Final = ("/f", "/f/a", "/f/a/b", "/f/b", "/f/lock-", "/f/é")
_MOMENTS: Final = ("", "", "now", "0x100000003", "4294967301", "1s ago", "@1", "@99999999999999")

_RIGHT: Final[dict[str, Sequence[Any]]] = {
    **dict.fromkeys(("path", "target"), _PATHS),
    **dict.fromkeys(("at", "since", "until", "before", "after"), _MOMENTS),
    **dict.fromkeys(
        ("sequential", "moves", "with_subtree", "children", "recurse", "values", "streaming"), (True, False)
    ),
    **dict.fromkeys(("count", "first", "turn", "traceMask"), (0, 1, 1, 2)),
    **dict.fromkeys(("user", "password", "name", "around", "text", "id", "mark"), ("a", "b")),
    "scheme": ("digest", "digest", "sasl", "owner"),
    "mode": ("persistent", "persistent", "ephemeral", "container", "ttl"),
    "what": ("txn", "since", "gone"),
    "version": (-1, -1, 0),
    "ttl_ms": (60_000,),
    "czxid": (None,),
    "data": ("", "YQ==", None, base64.b64encode(DEEP_JSON.encode()).decode()),
    "acl": (_OPEN,),
    "znodes": ({"/f": None},),
}
"""Candidate values of each query or body field. `percentage` is never valid, as that would disconnect the bystander."""

_WRONG: Final[Sequence[Any]] = (
    *(_LEFT_OUT,) * 4,
    *(None, True, -1, 1.5, 1 << 31, 1 << 63, -(10**30), 10**30, 1e400, float("nan"), "9" * 5_000, "@" + "9" * 5_000),
    *("", " ", "\0", "\r\nX: y", "\ud800", "/\udc80", "²", "٣", "%", "😀", "0x", "0x" + "f" * 16, "0xffffffffff"),
    *("/", "//", "/f/", "/f/..", "/zookeeper/config", "/zookeeper/quota/f", DEEP_PATH, "/f/" + "n" * 5_000),
    *("u" * 5_000, "€" * 1_500, "9999999999 weeks ago", "0001-01-01", "9999-12-31T23:59+00:00", "25:61 +99:99"),
    *([], {}, [[]], [None], ["a"], {"/f": []}, {"/f": 7}, {"/f": ["a"]}, {"\ud800": None}),
    *([{**_OPEN[0], name: value}] for name in _OPEN[0] for value in (None, [[]], "\ud800", "i" * 5_000)),
)
_LARGE: Final[Sequence[Any]] = (
    "x" * 1_500_000,
    "/f/" + "p" * 1_500_000,
    "/f/" + "p" * (FRAME_BYTES_MAX - 40),
    " " * 1_000_000 + "x",
    base64.b64encode(bytes(FRAME_BYTES_MAX)).decode(),
    [{**_OPEN[0], "scheme": "digest", "id": f"{number}:" + "h" * 28} for number in range(30_000)],
    [{**_OPEN[0], "scheme": "digest", "id": "u" * 1_100_000 + ":p"}],
)
_BODIES: Final = (
    *(b"", b"{", b"[]", b"null", b"\xff\xfe{", b'"\xff"', b"9" * 5_000, DEEP_JSON.encode(), bytes(1_500_000)),
    *(b'{"path": %b}' % ("[" * depth + "]" * depth).encode() for depth in (900, 980, 20_000)),
    b"ZKSN\0\0\0\2" + b"\x7f" * 100,
    gzip.compress(bytes(10_000_000), mtime=0),
)
_HEADERS: Final = (
    *(("Authorization", f"{scheme} {proof}") for scheme in ("digest", "sasl", "x509", "ip", "Basic", "Bearer", "\xff")
      for proof in ("", "a:b", "\xff\xfe", "u" * 5_000 + ":p", base64.b64encode(b"u" * 5_000 + b":p").decode())),
    *((name, value)
      for name in ("Cookie", "Host", "Origin", "Referer", "Accept", "Accept-Encoding", "If-None-Match", "Forwarded")
      for value in ("", "[", "http://[", "\xff=\xff", "a;q=x", "h" * 10_000)),
)  # fmt: skip


class FuzzedRequest(NamedTuple):
    """One request, ready for `http.client`."""

    method: str
    target: str
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        return f"{self.method} {self.target:.600} {self.body!r:.900} {self.headers!r:.200}"


def routes_of(service: Service) -> list[tuple[str, str]]:
    """Return the method and path of every route of a server, so that new routes are fuzzed automatically."""
    routes = [*(each for source in http_routes.SOURCES for each in source(service.view))]
    return sorted({(route.method, route.path) for route in [*routes, *factory.for_server(service).routes]})


def _has_json(method: str, path: str) -> bool:
    return method == "POST" and not path.endswith(("*", "/import"))


def fields_taken(send: Callable[[FuzzedRequest], bytes], method: str, path: str) -> list[str] | None:
    """Ask a write which fields it takes, because it refuses all others. Return None if the route ignores them."""
    if method == "GET":
        return None
    target = path.replace("*", "/f")
    asked = (
        FuzzedRequest(method, target, b'{"_": 0}') if _has_json(method, path) else FuzzedRequest(method, f"{target}?_")
    )
    listed = re.search(r"; it takes ([\w, ]+)", send(asked).decode())
    return None if listed is None else listed[1].split(", ")


def request_for(random: Random, method: str, path: str, taken: Collection[str] | None) -> FuzzedRequest:
    """A request for a route. `taken` is the result of `fields_taken`."""
    fields = {name: random.choice(values) for name, values in _RIGHT.items()}
    has_json = _has_json(method, path)
    for name in random.sample([*_RIGHT, "path", "path", "version", "at"], random.choice((0, 2, 4, 8))):
        fields[name] = random.choice(_LARGE if has_json and random.random() < 0.04 else _WRONG)
    fields = {name: value for name, value in fields.items() if value is not _LEFT_OUT}
    fields["percentage"] = random.choice((-1, 101, "1", None, [], 0.5))
    if path.endswith("*"):
        path = path[:-1] + quote(str(fields.get("path", "")), errors="surrogatepass")
    if taken is not None and random.random() < 0.95:
        fields = {name: value for name, value in fields.items() if name in taken}
    body = b""
    if method in ("POST", "PUT") and random.random() < 0.15:
        body = random.choice(_BODIES)
    elif path.endswith("/import"):
        body = _lines(random)
    elif method in ("POST", "PUT"):
        body = json.dumps(fields).encode()
    if not has_json:
        texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in fields.items()}
        path += "?" + urlencode({name: text for name, text in texts.items() if name != "data"}, errors="surrogatepass")
    headers = (random.choice(_HEADERS),) if random.random() < 0.15 else ()
    return FuzzedRequest(random.choice((method,) * 20 + ("HEAD", "OPTIONS", "PATCH")), path, body, headers)


def _lines(random: Random) -> bytes:
    """An export of two znodes."""
    stat: dict[str, Any] = {"czxid": "0x1", "version": 0, "cversion": 0, "ctime_ms": 0, "ephemeral_owner": "0x0"}
    znode = {"path": "/x/y", "data": "a", "stat": stat, "acl": [[31, "world", "anyone"]], "owner": "0x0"}
    changed = random.choice((stat, znode))
    changed[random.choice(list(changed))] = random.choice(_LARGE if random.random() < 0.1 else _WRONG[4:])
    return f'{_HEAD}{{"path": "/x"}}\n{json.dumps(znode)}\n'.encode()
