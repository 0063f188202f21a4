"""A reloaded certificate must still name the server's host."""

from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.net.peers.own_host import has_lost_host
from zkstore.net.tls.certificates import Certificates, TlsSettings


@pytest.mark.parametrize("checks_names", [True, False])
@pytest.mark.parametrize(
    ("hosts", "renewed", "is_lost"),
    [
        ("zk1.example.org", "zk2.example.org localhost 127.0.0.1", True),
        ("192.0.2.1", "zk1.example.org 192.0.2.2", True),
        ("zk1.example.org", "*.example.org", False),
        ("zk1.example.org", "192.0.2.2", False),
        ("zk1.example.org 192.0.2.1", "zk1.example.org", False),
        ("0.0.0.0", "zk1.example.org", False),
    ],
)
def test_a_host_is_lost_only_if_the_other_servers_must_refuse_the_certificate(
    tmp_path: Path, hosts: str, renewed: str, is_lost: bool, checks_names: bool
) -> None:
    authority = Authority(tmp_path)
    file = authority.server("zk1", "zk1.example.org", "192.0.2.1")
    certificates = Certificates(TlsSettings(file, ca_file=authority.ca_file, checks_names=checks_names), dials=True)
    authority.server("new", *renewed.split()).replace(file)
    certificates.refresh()
    assert has_lost_host(certificates, hosts.split()) == (is_lost and checks_names)
