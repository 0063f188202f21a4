"""The explanations of failed TLS handshakes, tested with handshakes in memory."""

import ssl
from datetime import datetime
from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.client.session import tls_errors

LONG_AGO = datetime(2020, 1, 1)


class Sides:
    """A client and a server that wants a certificate, each with an authority to trust."""

    def __init__(self, directory: Path) -> None:
        self.ours, self.other = Authority(directory / "ours"), Authority(directory / "other")

    def told(self, client: ssl.SSLContext, server_file: Path | None = None) -> str | None:
        """Run a handshake, and return the client's error, or None if it succeeded."""
        server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=self.ours.ca_file)
        server.load_cert_chain(server_file or self.ours.server_file)
        server.verify_mode = ssl.CERT_REQUIRED
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        calling = client.wrap_bio(back, there, server_hostname="localhost")
        answering = server.wrap_bio(there, back, server_side=True)
        for each in (calling, answering, calling, answering, calling):
            try:
                each.do_handshake()
                each.read(1)
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLError as error:
                if each is calling:
                    broken = ConnectionError()
                    broken.__cause__ = error  # trio wraps it like this.
                    return tls_errors.explain(broken)
        return None


@pytest.fixture
def sides(tmp_path: Path) -> Sides:
    return Sides(tmp_path)


def test_the_fault_of_the_servers_certificate_is_named(sides: Sides) -> None:
    alice = sides.ours.client("alice")
    client = sides.ours.client_context(alice)
    assert sides.told(client) is None
    expired = sides.ours.server("expired", not_after=LONG_AGO)
    assert "the server's certificate has expired" in str(sides.told(client, expired))
    elsewhere = sides.ours.server("elsewhere", "example.org")
    assert "the server's certificate is for another name" in str(sides.told(client, elsewhere))
    assert "an authority that is not trusted here" in str(sides.told(sides.other.client_context(alice)))


def test_the_reason_why_the_server_rejects_our_certificate_is_named(sides: Sides) -> None:
    ours = sides.ours
    assert "requires a client certificate" in str(sides.told(ours.client_context()))
    stranger = ours.client_context(sides.other.client("mallory"))
    assert "give one from an authority that it trusts" in str(sides.told(stranger))
    expired = ours.client_context(ours.server("expired", not_after=LONG_AGO))
    assert "our certificate has expired" in str(sides.told(expired))


def test_other_errors_are_not_blamed_on_tls() -> None:
    assert tls_errors.explain(ConnectionRefusedError()) is None
    assert "this port does not use TLS" in str(tls_errors.explain(ssl.SSLEOFError()))
