"""Revocation lists hold for every authority in a client's chain, and only the issuer's own list is required."""

import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.errors import ConfigError, ProtocolError
from zkstore.key_files import pem
from zkstore.net.clients.client_tls import ClientTls
from zkstore.net.tls.certificates import Certificates, TlsSettings
from zkstore.net.tls.channel import TlsChannel
from zkstore.net.tls.revocations import Revocations


class Hierarchy:
    """A root with two intermediate authorities. At first, only the intermediates have lists."""

    def __init__(self, home: Path) -> None:
        self.root = Authority(home)
        self.sound, self.stolen = (Authority(home / name, self.root) for name in ("sound", "stolen"))
        self.lists = home / "lists.pem"
        for each in (self.sound, self.stolen):
            append(self.lists, each.revoke(each.client("former")))
        self.settings = TlsSettings(self.root.server_file, ca_file=self.root.ca_file, crl_file=self.lists)

    def revoke_stolen(self) -> None:
        append(self.lists, self.root.revoke(self.stolen.ca_file))

    def connect(self, certificates: Certificates, issuer: Authority) -> TlsChannel:
        """Return the server's side of a connection from one of the issuer's clients."""
        client = TlsChannel(self.root.client_context(issuer.server_file), "localhost")
        server = ClientTls(certificates.context, lambda *_: None)
        while not server.is_established:
            client.decrypt(server.outgoing())
            server.decrypt(client.outgoing())
        return server


def append(target: Path, source: Path) -> None:
    with target.open("ab") as file:
        file.write(source.read_bytes())


@pytest.fixture
def keys(tmp_path: Path) -> Hierarchy:
    return Hierarchy(tmp_path)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("breaks_key_store", [False, True])
def test_a_revoked_authority_loses_its_new_and_its_open_connections(
    keys: Hierarchy, version: ssl.TLSVersion, breaks_key_store: bool
) -> None:
    certificates = Certificates(replace(keys.settings, versions=frozenset({version})))
    sound, stolen = keys.connect(certificates, keys.sound), keys.connect(certificates, keys.stolen)
    told: list[Revocations] = []
    certificates.on_revocation = told.append

    keys.revoke_stolen()
    if breaks_key_store:
        keys.root.server_file.write_text("")
    certificates.refresh()

    [revoked] = told
    assert stolen.is_revoked(revoked) and not sound.is_revoked(revoked)
    assert keys.connect(certificates, keys.sound).is_established
    with pytest.raises(ProtocolError, match="an authority above it, was revoked"):
        keys.connect(certificates, keys.stolen)


def test_the_trust_store_does_not_save_a_revoked_authority_or_one_below_it(keys: Hierarchy, tmp_path: Path) -> None:
    below = Authority(tmp_path / "below", keys.stolen)
    append(keys.lists, below.revoke(below.client("former")))
    keys.revoke_stolen()
    for each in (keys.stolen, below):
        append(keys.root.ca_file, each.ca_file)
        with pytest.raises(ProtocolError, match="revoked"):
            keys.connect(Certificates(keys.settings), each)


def test_a_list_in_the_trust_store_holds(keys: Hierarchy) -> None:
    append(keys.root.ca_file, keys.root.revoke(keys.stolen.ca_file))
    certificates = Certificates(replace(keys.settings, crl_file=None))
    assert keys.connect(certificates, keys.sound).is_established
    with pytest.raises(ProtocolError, match="revoked"):
        keys.connect(certificates, keys.stolen)


def test_a_certificate_among_the_lists_is_not_trusted(keys: Hierarchy, tmp_path: Path) -> None:
    foreign = Authority(tmp_path / "foreign")
    append(keys.lists, foreign.ca_file)
    append(keys.lists, foreign.revoke(foreign.client("former")))
    with pytest.raises(ProtocolError, match="not accepted"):
        keys.connect(Certificates(keys.settings), foreign)


def test_joined_der_lists_are_refused_because_only_the_first_would_hold(keys: Hierarchy) -> None:
    keys.lists.write_bytes(b"".join(block.der for block in pem.blocks(keys.lists.read_bytes())))
    with pytest.raises(ConfigError, match=r"zkstore\.tlsCrlFile=.*export each list again"):
        Certificates(keys.settings)


def test_a_file_whose_mode_was_corrected_is_read_again(keys: Hierarchy) -> None:
    certificates = Certificates(keys.settings)
    former = certificates.context
    keys.lists.chmod(0o444)
    certificates.refresh()
    assert certificates.context is not former
