"""What a handler gets and what it gives: a `Request`, and a `Response` or an `HttpError` that holds one."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final

from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, cut
from zkstore.net.local_sockets import is_loopback
from zkstore.net.locality import Locality, names_a_proxy

Send = Callable[[bytes], Awaitable[None]]
"""Takes a piece of an answer, and returns when there is room for the next one."""

Producer = Callable[[Send], Awaitable[None]]
"""Sends an answer piece by piece. It is cancelled when its client has gone or the server stops."""

TEXT: Final = "text/plain; charset=utf-8"
HTML: Final = "text/html; charset=utf-8"

_UNKNOWN_ADDRESS: Final = "0.0.0.0"


@dataclass(frozen=True, slots=True)
class Request:
    """One request, as far as it was checked: the body is still to come.

    Attributes:
        path: without %XX and without the query; begins with a slash, and has no steps `.` and `..`.
        rest: what follows the path of a route that ends with `*`.
        query: the first value of each parameter.
        headers: by their names in lower case; several of one name with commas between them.
        body: what comes in, piece by piece. More than the route allows raises HttpError.
        address: the other end's, without its port.
        certificate: what the other end has shown and we trust, in DER.
        port, own_port: those of the other end and of this one.
        is_secure: it came over TLS.
        locality: what the caller has proved about being on this machine.
        unknown_name: see `guard.unknown_name`.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: AsyncIterator[bytes]
    address: str
    certificate: bytes | None = None
    port: int = 0
    own_port: int = 0
    is_secure: bool = False
    rest: str = ""
    locality: Locality = Locality.STRANGER
    unknown_name: str = ""

    async def read(self) -> bytes:
        """The whole body."""
        return b"".join([piece async for piece in self.body])

    @property
    def is_local(self) -> bool:
        """Whether the caller has proved to be on this machine."""
        return self.locality >= Locality.LOCAL

    @property
    def is_owners(self) -> bool:
        """Whether the request has the server's token."""
        return self.locality is Locality.OWNER

    @property
    def acl_address(self) -> str:
        """The address that ACLs of scheme `ip` see.

        A proxy's address would lend its rights to every caller behind it.
        """
        may_be_proxy = names_a_proxy(self.headers) or (is_loopback(self.address) and not self.is_local)
        return _UNKNOWN_ADDRESS if may_be_proxy else self.address

    def cookies(self, name: str) -> list[str]:
        """The values of all cookies of that name.

        Browsers send a host's cookies to all its ports, so other programs' cookies stand between ours, in any form.
        Source: RFC 6265, 5.2 and 8.5.
        """
        pairs = (pair.partition("=") for pair in re.split("[;,]", self.headers.get("cookie", "")))
        return [value.strip() for key, _, value in pairs if key.strip() == name]

    def set_cookie(self, name: str, value: str, same_site: str = "Strict") -> Mapping[str, str]:
        """The header that has the browser keep a secret until it is closed; an empty `value` deletes the cookie."""
        is_secure = self.is_secure or self.headers.get("x-forwarded-proto") == "https"
        more = ("; Secure" if is_secure else "") + ("" if value else "; Max-Age=0")
        return {"Set-Cookie": f"{name}={value}; Path=/; HttpOnly; SameSite={same_site}{more}"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """An answer.

    Attributes:
        content: all of it; or pieces that are made one after the other, so that a long answer holds nobody up; or a
            function that sends it. An error on the way breaks the connection, so nobody takes a part for the whole.
        is_endless: its producer goes on as long as the client listens. Cutting it off is its normal end.
    """

    content: bytes | Iterator[bytes] | Producer = b""
    content_type: str = TEXT
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    is_endless: bool = False


Handler = Callable[[Request], Awaitable[Response]]


class HttpError(Exception):
    """A request that cannot be answered as asked; `text` says why, and what to do."""

    def __init__(self, status: int, text: str, headers: Mapping[str, str] | None = None) -> None:
        text = cut(text, MESSAGE_CHARACTERS_MAX)
        super().__init__(f"{status} {HTTPStatus(status).phrase}: {text}")
        self.response = Response(content=f"{text}\n".encode(), status=status, headers=headers or {})
