"""No TLS session is resumed."""

import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.authority import Authority
from zkstore.net.tls.certificates import TlsSettings, load_context
from zkstore.net.tls.full_handshakes import FullHandshakeContext


@pytest.fixture
def root(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def port_of(root: Authority, **settings: Any) -> ssl.SSLContext:
    return load_context(TlsSettings(root.server_file, ca_file=root.ca_file, **settings))


def accept(port: ssl.SSLContext, client: ssl.SSLContext) -> ssl.SSLObject:
    """Shake hands, and return the server's side. A refused client still gets the server's last message."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    calling, accepting = client.wrap_bio(down, up, server_hostname="localhost"), port.wrap_bio(up, down, True)
    while True:
        try:
            with suppress(ssl.SSLWantReadError):
                accepting.do_handshake()
                return accepting
        finally:
            with suppress(ssl.SSLError):
                calling.do_handshake()


def test_a_client_that_offers_its_session_gets_a_full_handshake(root: Authority) -> None:
    port, client = port_of(root), root.resuming_context(root.client("bob"))
    connections = [accept(port, client) for _ in range(3)]
    assert [(each.session_reused, len(each.get_verified_chain())) for each in connections] == [(False, 2)] * 3


def test_a_client_of_a_revoked_authority_is_refused_at_each_try(root: Authority, tmp_path: Path) -> None:
    team = Authority(tmp_path / "team", root)
    lists = team.revoke(team.client("former"))
    lists.write_text(lists.read_text() + root.revoke(team.ca_file).read_text())
    port, client = port_of(root, crl_file=lists), root.resuming_context(team.server_file)
    refusals = []  # They keep the connections alive. OpenSSL forgets the session of one that is freed.
    for _ in range(3):
        with pytest.raises(ssl.SSLError, match="an authority above it, was revoked") as refusal:
            accept(port, client)
        refusals.append(refusal)


def test_a_certificate_without_a_chain_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(FullHandshakeContext, "wrap_bio")  # So the connections share a cache.
    root = Authority(tmp_path)
    port, client = port_of(root), root.resuming_context(root.client("bob"))
    first = accept(port, client)
    with pytest.raises(ssl.SSLError, match="its chain is unknown"):
        accept(port, client)
    assert first.get_verified_chain()


def test_the_ports_demands_hold_for_each_connection(root: Authority, tmp_path: Path) -> None:
    bob, lost, stranger = root.client("bob"), root.client("lost"), Authority(tmp_path / "other").client("eve")
    port = port_of(root, crl_file=root.revoke(lost), ciphers=("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",))
    assert accept(port, root.client_context(bob)).cipher() == ("ECDHE-ECDSA-AES128-GCM-SHA256", "TLSv1.2", 128)
    for shown, reason in ((None, "did not return a cert"), (lost, "certificate revoked"), (stranger, "local issuer")):
        with pytest.raises(ssl.SSLError, match=reason):
            accept(port, root.client_context(shown))
    with pytest.raises(ssl.SSLError, match="unsupported protocol"):
        accept(port_of(root, versions=frozenset({ssl.TLSVersion.TLSv1_3})), root.resuming_context(bob))
