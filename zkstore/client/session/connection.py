"""Dials a server, and sends and receives frames on one connection. A session may use many connections in turn."""

from __future__ import annotations

import os
import random
import re
import socket
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

import anyio

from zkstore.client import loops
from zkstore.client.connect_string import Address
from zkstore.client.session.frames import FrameBuffer
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.errors import ConnectionLossError, ZkStoreError
from zkstore.limits import RECEIVE_BYTES

if TYPE_CHECKING:
    import ssl

StreamDialler = Callable[[Address], Awaitable[Any]]
"""Opens a trio or anyio byte stream to a server, or raises OSError."""


CLOSED_BY_SERVER: Final = "the server closed the connection"

_NEXT_ADDRESS_AFTER_S: Final = 0.5
_IPV4: Final = re.compile(r"[0-9]{1,3}(\.[0-9]{1,3}){3}")


async def dial_tcp(address: Address, *, ip: str | None = None) -> Any:
    """Open a plain TCP connection. This is the default `dial` of `connect`.

        async def through_tunnel(address: Address):
            return await dial_tcp(Address("127.0.0.1", address.port + 10_000))

    A name may resolve to several servers, and `ip` picks one. Without `ip` they are tried in random order, because the
    resolver's first one may accept connections although it is not serving.
    """
    loop = loops.current()
    ips = await look_up(address) if ip is None else [ip]
    slow: list[str] = []
    errors: list[OSError] = []
    for each in random.sample(ips, len(ips)) if len(ips) > 1 else ():
        try:
            with anyio.move_on_after(_NEXT_ADDRESS_AFTER_S):
                return await loop.open_tcp(each, address.port)
            slow.append(each)
        except OSError as error:
            errors.append(error)
    if errors and not slow:
        raise errors[0]
    return await loop.open_tcp((slow or ips)[0], address.port)


class _TlsDialler:
    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context

    async def __call__(self, address: Address, *, ip: str | None = None) -> Any:
        """Open a TLS connection. Raises OSError if nothing listens, and ConnectionLossError if the handshake fails."""
        loop, stream = loops.current(), await dial_tcp(address, ip=ip)
        try:
            return await loop.start_tls(stream, self._context, address.host)
        except loop.broken as error:
            raise ConnectionLossError(f"no TLS connection: {_reason(error)}") from error


def dial_tls(context: ssl.SSLContext) -> StreamDialler:
    """Return a `dial` function for TLS. `context` has the trusted authorities and the client's certificate.

    connect("zk1:2281", dial=dial_tls(ssl.create_default_context(cafile="ca.pem")))
    """
    if not hasattr(context, "wrap_bio"):
        raise TypeError(
            f"dial_tls takes an SSLContext, such as ssl.create_default_context(cafile=...), not {context!r}"
        )
    return _TlsDialler(context)


def takes_ip(dial: StreamDialler) -> bool:
    """Return whether the session may resolve names for `dial`. A user's `dial` may know names that DNS does not."""
    return dial is dial_tcp or isinstance(dial, _TlsDialler)


def is_ip_address(host: str) -> bool:
    """Return whether `host` is an IP address, which needs no look-up."""
    return ":" in host or _IPV4.fullmatch(host) is not None


async def look_up(address: Address) -> list[str]:
    """Resolve a host to its sorted IP addresses. Raises OSError."""
    if is_ip_address(address.host):
        return [with_numeric_zone(address.host)]
    try:
        return sorted(set(await loops.current().addresses_of(address.host, address.port)))
    except UnicodeError as error:  # Treat an invalid name, such as `a..b`, as unknown: other servers may work.
        raise OSError(f"invalid host name: {error}") from None


def plain_reason(error: BaseException) -> str:
    """Return the root cause as a message: "Connection refused" rather than "all attempts failed"."""
    while isinstance(error.__cause__, BaseException) and not isinstance(error, ZkStoreError):
        error = error.__cause__
    if isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, socket.gaierror):  # Its codes are not errno values, and on macOS they are positive.
        return f"its name cannot be looked up: {error.strerror or error}"
    if isinstance(error, OSError) and error.errno is not None and error.errno > 0:
        return os.strerror(error.errno)  # trio's own message would repeat the address.
    return str(error) or type(error).__name__


class ServerConnection:
    """A framed connection to a server. Any failure is raised as a `ConnectionLossError` that says what happened."""

    def __init__(self, stream: Any) -> None:
        self._stream = stream
        is_anyio = not hasattr(stream, "send_all")
        self._send = stream.send if is_anyio else stream.send_all
        self._receive = stream.receive if is_anyio else stream.receive_some
        self._broken: tuple[type[Exception], ...] = (
            anyio.BrokenResourceError,
            anyio.ClosedResourceError,
            *loops.current().broken,
        )
        self._received = FrameBuffer()
        self.is_within_frame = False  # A send is in progress, or was interrupted.

    async def send(self, data: bytes) -> None:
        """Send one or more complete frames."""
        try:
            self.is_within_frame = True
            await self._send(data)
            self.is_within_frame = False
        except self._broken as error:
            raise ConnectionLossError(f"the connection broke: {_reason(error)}") from error

    async def receive_bytes(self) -> bytes:
        """Wait for bytes."""
        try:
            data: bytes = await self._receive(RECEIVE_BYTES)
        except anyio.EndOfStream:
            data = b""
        except self._broken as error:
            raise ConnectionLossError(f"the connection broke: {_reason(error)}") from error
        if not data:
            raise ConnectionLossError(CLOSED_BY_SERVER)
        return data

    async def receive(self) -> list[bytes]:
        """Wait for bytes, and return the payloads of the frames that they complete, which may be none."""
        return self._received.add(await self.receive_bytes())

    async def aclose(self) -> None:
        """Close the stream forcefully, without a graceful shutdown."""
        with anyio.CancelScope() as scope:
            scope.cancel()
            await self._stream.aclose()


def _reason(error: Exception) -> str:
    from zkstore.client.session import tls_errors  # This imports ssl, which most clients never need.

    return tls_errors.explain(error) or str(error.__cause__ or error) or type(error).__name__


def dial_in_process(adopt: Callable[[socket.socket], None]) -> StreamDialler:
    """Return a `dial` function for a server in this process. `adopt` gives the server its end of a socket pair."""

    async def dial(_: Address) -> Any:
        client_end, theirs = socket.socketpair()
        try:
            adopt(theirs)
        except OSError:
            client_end.close()
            raise
        return await loops.current().adopt(client_end)

    return dial
