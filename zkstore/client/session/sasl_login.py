"""The client's side of SASL authentication, by password (DIGEST-MD5) or by Kerberos ticket (GSSAPI)."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final
lazy import secrets

lazy import anyio.to_thread

from zkstore.client.session.frames import FrameConnection, RequestSender
from zkstore.errors import AuthFailedError, TicketError
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReplyHeader, RequestHeader, SaslPacket
lazy from zkstore.client import loops
lazy from zkstore.common import gssapi
lazy from zkstore.protocol import digest_md5

SCHEME: Final = "sasl"

TokenExchange = Callable[[bytes], Awaitable[bytes | None]]
"""Sends a SASL token and returns the server's token."""

_XID: Final = 0  # No ordinary request uses this xid.
_NOT_OFFERED: Final = "the server does not offer this SASL mechanism; did you mean the scheme digest?"


def refusal() -> AuthFailedError:
    """Return the error for a token that the server has rejected. The server gives no reason."""
    return AuthFailedError(reason="the server rejected the SASL login; check the user and the password or ticket")


async def log_in(credential: bytes | None, exchange: TokenExchange, host: str) -> None:
    """Authenticate by SASL. Raises AuthFailedError, also if the server fails to authenticate itself.

    A `credential` of the form user:password selects DIGEST-MD5. Otherwise Kerberos is used, for the principal that
    `credential` names, such as zookeeper/zk1.example.org@EXAMPLE.ORG, or by default for zookeeper at `host`.
    """
    given = (credential or b"").decode("utf-8", "replace")
    if not given or ("/" in given and ":" not in given):
        await _log_in_gssapi(given or f"zookeeper@{host}", exchange)
    else:
        await _log_in_digest(given, exchange)


async def _log_in_digest(given: str, exchange: TokenExchange) -> None:
    user, _, password = given.partition(":")
    challenge = await exchange(b"")
    if challenge is None:
        raise AuthFailedError(reason=_NOT_OFFERED)
    response, proof = digest_md5.respond(user, password, challenge, digest_md5.DIGEST_URI, secrets.token_hex(16))
    if await exchange(response) != proof:
        raise AuthFailedError(reason="the server has not proved that it knows the password")


async def _log_in_gssapi(server: str, exchange: TokenExchange) -> None:
    async def asked(token: bytes) -> bytes:
        reply = await exchange(token)
        if reply is None:
            raise AuthFailedError(reason=_NOT_OFFERED)
        return reply

    try:
        context = await _run_in_thread(lambda: gssapi.InitiatingContext(gssapi.default_credential(), server))
        token = await _run_in_thread(lambda: context.step(b""))
        while not context.is_complete:
            reply = await asked(token)
            token = await _run_in_thread(partial(context.step, reply))
        offered = context.unwrap(await asked(token))
        # The first byte is a bit mask of the security layers that the server accepts (RFC 4752).
        if not offered or not offered[0] & gssapi.NO_SECURITY_LAYER[0]:
            raise gssapi.GssError("the server demands SASL's own encryption, which ZooKeeper clients lack; use TLS")
        await exchange(context.wrap(gssapi.NO_SECURITY_LAYER))
    except gssapi.GssError as error:
        raise TicketError(f"no login by Kerberos at {server}: {error}") from None


async def _run_in_thread[Result](work: Callable[[], Result]) -> Result:
    """Run `work` in a thread, because it may wait for the KDC. Without an event loop, call it directly."""
    if "anyio" not in sys.modules:
        return work()
    return await anyio.to_thread.run_sync(work, abandon_on_cancel=True) if loops.running() else work()


async def log_in_first(
    connection: FrameConnection, identities: Iterable[tuple[str, bytes | None]], host: str
) -> list[bytes]:
    """Authenticate with the SASL entries of `identities` before any other request, as a server may require.

    Returns the other frames that arrived meanwhile.
    """
    other_frames: list[bytes] = []

    async def exchange(token: bytes) -> bytes | None:
        await connection.send(jute.buffer(RequestHeader(_XID, Opcode.SASL).encode() + SaslPacket(token).encode()))
        reply: Reader | None = None
        while reply is None:
            for frame in await connection.receive():
                body = Reader(frame)
                header = ReplyHeader.decode(body)
                if header.xid != _XID:
                    other_frames.append(frame)
                elif header.code != 0:
                    raise refusal()
                else:
                    reply = body
        return SaslPacket.decode(reply).token

    for scheme, credential in identities:
        if scheme == SCHEME:
            await log_in(credential, exchange, host)
    return other_frames


async def log_in_by(sender: RequestSender, credential: bytes | None) -> None:
    """Authenticate on an established session, by ordinary requests."""

    async def exchange(token: bytes) -> bytes | None:
        reply = await sender.request(Opcode.SASL, SaslPacket(token).encode())
        if reply.code != 0:
            raise refusal()
        return SaslPacket.decode(reply.body).token

    await log_in(credential, exchange, sender.host)
