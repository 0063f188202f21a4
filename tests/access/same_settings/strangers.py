"""Callers who try each port of a server, in ways that Apache ZooKeeper and zkstore both understand."""

import http.client
import socket
import ssl
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from tests.authority import Authority
from tools.harness.raw_client import TIMEOUT_S, RawClient, connect_request, create, get_data, request
from tools.harness.servers.under_test import SUPER_CREDENTIAL, four_letter_word
from zkstore.model.acl import OPEN_ACL, Acl, digest_id
from zkstore.protocol.opcodes import XID_AUTH, Opcode
from zkstore.protocol.records import AuthPacket, CreateRequest

HOST: Final = "127.0.0.1"
_OTHER_ADDRESS: Final = "127.0.0.2"
"""Stands for the machine's public address: a port that is bound to `HOST` cannot be reached here."""


class Ports(NamedTuple):
    plain: int
    tls: int
    http: int


def admitted(ports: Ports, authority: Authority) -> set[str]:
    """Return the names of the strangers who get what they ask for."""
    known = authority.client("known")
    foreign = Authority(authority.directory / "foreign").client("foreign")

    def over_tls(certificate: Path | None, newest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> bool:
        context = authority.client_context(certificate)
        context.maximum_version = newest
        return _is_served(ports.tls, get_data(1, b"/"), tls=context)

    strangers: dict[str, Callable[[], bool]] = {
        "no login": lambda: _is_served(ports.plain, create(1, b"/open")),
        "a made-up digest": lambda: _is_served(ports.plain, _login(b"eve:any"), get_data(1, b"/")),
        "not in the ACL": lambda: _reads_closed_znode(ports.plain, b"/first", b"eve:any"),
        "a former super": lambda: _reads_closed_znode(ports.plain, b"/second", SUPER_CREDENTIAL),
        "a four-letter word": lambda: b"dataDir" in four_letter_word((HOST, ports.plain), b"conf", TIMEOUT_S),
        "no certificate": lambda: over_tls(None),
        "a foreign certificate": lambda: over_tls(foreign),
        "only a certificate": lambda: over_tls(known),
        "old TLS": lambda: over_tls(known, ssl.TLSVersion.TLSv1_2),
        "HTTP": lambda: _gets_page(HOST, ports.http),
        "HTTP from outside": lambda: _gets_page(_OTHER_ADDRESS, ports.http),
        "plain from outside": lambda: _connects_from_outside(ports.plain),
        "TLS from outside": lambda: _connects_from_outside(ports.tls),
    }
    found = set()
    for name, gets_in in strangers.items():
        with suppress(ConnectionError, ssl.SSLError, http.client.HTTPException):
            if gets_in():
                found.add(name)
    return found


def _login(credential: bytes) -> bytes:
    return request(XID_AUTH, Opcode.AUTH, AuthPacket(0, "digest", credential).encode())


def _is_served(port: int, *requests: bytes, tls: ssl.SSLContext | None = None) -> bool:
    with RawClient(port, tls=tls) as client:
        client.send(connect_request(TIMEOUT_S * 1000))
        if client.receive_frame() is None:
            return False
        for each in requests:
            client.send(each)
            reply = client.reply()
            if reply is None or reply.code:
                return False
    return True


def _reads_closed_znode(port: int, path: bytes, credential: bytes) -> bool:
    acl = (Acl(OPEN_ACL[0].perms, "digest", digest_id(b"owner:unknown")),)
    closed = request(1, Opcode.CREATE, CreateRequest(path, b"", acl, 0).encode())
    return _is_served(port, _login(credential), closed, get_data(2, path))


def _gets_page(host: str, port: int) -> bool:
    with closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/commands/ruok")
        return connection.getresponse().status == 200


def _connects_from_outside(port: int) -> bool:
    with socket.create_connection((_OTHER_ADDRESS, port), TIMEOUT_S):
        return True
