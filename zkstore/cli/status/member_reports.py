"""Asks one server for the health reports of all its members, and merges the answers of several servers."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeAlias

import trio

from zkstore.cli.common import local_servers
from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort, is_local
from zkstore.client.connect_string import Address
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.server.health.facts import PROBE, PROBE_S_MAX, WORD
from zkstore.server.health.judgement import judge_reports

Report: TypeAlias = dict[str, Any]
"""See `server.reports.health_reports`."""

FAILURES: Final = (OSError, trio.BrokenResourceError, ValueError, LookupError, TypeError, AttributeError)
"""What a broken connection or a malformed response raises."""

_RELAY_S: Final = 2.0  # how long the server waits for the others
_RESPONSE_BYTES_MAX: Final = 16 << 20
_RECEIVE_BYTES: Final = 1 << 16


class RecoveringError(Exception):
    """The server is still loading its data."""


async def by_http(port: AdminPort, timeout_s: float, *, probes: bool) -> list[Report]:
    """Return the reports, or [] if the server gives none. Raises RecoveringError."""
    with trio.move_on_after(timeout_s + _RELAY_S + probes * PROBE_S_MAX), suppress(*FAILURES):
        fields = await admin_command(port, f"health?{PROBE}=true" if probes else "health")
        if fields.get("is_recovering"):
            raise RecoveringError
        return _checked(fields["servers"])
    return []


async def by_word(address: Address, tls: ssl.SSLContext | None, timeout_s: float, *, probes: bool) -> list[Report]:
    """Return the reports, or [] if the server gives none."""
    tokens = local_servers.tokens_at(*address)[:4] if is_local(address) else []
    line = " ".join([WORD, *tokens, *[PROBE] * probes])
    with trio.move_on_after(timeout_s + _RELAY_S + probes * PROBE_S_MAX), suppress(*FAILURES):
        return _checked(json.loads(await send_command(address, tls, f"{line}\n"))["servers"])
    return []


def with_details(reports: list[Report], address: Address, login: AdminClient) -> list[Report]:
    """Return what the same server tells the user at its HTTP port, or `reports` if it tells nothing there."""
    (port,) = login.find([str(address)]).values()
    with suppress(AdminError, *FAILURES):
        if isinstance(port, AdminPort):
            detailed = _checked(login.run(port, "health")["servers"])
            if len({each["facts"].get("run_id") for each in (*reports, *detailed) if each["is_own"]}) == 1:
                return detailed
    return reports


def _checked(reports: list[Report]) -> list[Report]:
    """Raise one of `FAILURES` unless the reports can be judged, and one is the server's own."""
    judge_reports(reports).fields()
    [_] = [each["facts"] for each in reports if each["is_own"]]
    return reports


def merged(answers: Iterable[list[Report]]) -> dict[int, Report]:
    """Return the fullest report of each member, by id."""
    by_id: dict[int, Report] = {}
    for each in sorted((each for reports in answers for each in reports), key=_fullness):
        by_id[each["server_id"]] = by_id.get(each["server_id"], {}) | each
    return dict(sorted(by_id.items()))


def _fullness(report: Mapping[str, Any]) -> tuple[bool, ...]:
    return "facts" in report, "warnings" in report, report["is_own"]


async def admin_command(port: AdminPort, name: str) -> dict[str, Any]:
    """Run an admin command as the server's owner. Raises OSError, trio.BrokenResourceError and ValueError."""
    tls = None
    if port.is_secure:  # The kernel has said who listens there, which proves more than a certificate would.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    request = f"GET /commands/{name} HTTP/1.0\r\nHost: {port.address}\r\nAuthorization: Bearer {port.token}\r\n\r\n"
    reply = await send_command(port.address, tls, request)
    fields: dict[str, Any] = json.loads(reply.partition("\r\n\r\n")[2])
    return fields


async def send_command(address: Address, tls: ssl.SSLContext | None, word: str) -> str:
    """Send one command on a new connection, and read until the server closes it. Raises OSError."""
    stream: trio.abc.Stream = await trio.open_tcp_stream(with_numeric_zone(address.host), address.port)
    if tls is not None:
        stream = trio.SSLStream(stream, tls, server_hostname=address.host, https_compatible=True)
    reply = bytearray()
    try:
        await stream.send_all(word.encode())
        while chunk := await stream.receive_some(_RECEIVE_BYTES):
            reply += chunk
            if len(reply) > _RESPONSE_BYTES_MAX:
                raise OSError(f"its response to {word[:4]} is too long; is it a ZooKeeper server?")
    finally:
        await trio.aclose_forcefully(stream)
    return reply.decode("utf-8", "replace")
