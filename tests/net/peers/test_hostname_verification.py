"""Host name verification between servers: a certificate from the same authority is not enough, on either side."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from trio.testing import MockClock

from tests.authority import Authority
from tests.net.peers.ensemble import Ensemble, Server, ensemble_of, warnings_in
from zkstore.common.peer_failures import PeerFailureKind, kind_of
from zkstore.net.listeners import Encryption
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.peers.tls import CertificateNames
from zkstore.net.tls.certificates import PEER_SETTING_NAMES, Certificates, TlsSettings

pytestmark = [pytest.mark.trio, pytest.mark.thorough]

SECRET = EnsembleSecret(("0123456789abcdef",))


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


def server(
    authority: Authority, server_id: int, certificate: Path, *, secret: EnsembleSecret | None = None, **checks: bool
) -> Server:
    told = TlsSettings(
        certificate,
        ca_file=authority.ca_file,
        names=PEER_SETTING_NAMES,
        **{"checks_names": True, "checks_callers": True, **checks},
    )
    options: dict[str, Any] = {"settings": {"dials_tls": True, "secret": secret}}
    return Server(server_id, encryption=Encryption.TLS, certificates=Certificates(told, dials=True), **options)


def name(ensemble: Ensemble, host: str, *server_ids: int) -> None:
    """Change the host in these servers' lines."""
    addresses = {each.server_id: [(host, each.address[1])] for each in ensemble.servers.values()}
    for server_id in server_ids:
        ensemble[server_id].port.set_members(addresses)


async def _tries(ensemble: Ensemble, mock_clock: MockClock) -> None:
    """Let enough time pass for several dials."""
    for _ in range(5):
        await ensemble.settle()
        mock_clock.jump(1)
    await ensemble.settle()


@pytest.mark.localhost
@pytest.mark.parametrize(
    ("line", "hosts"),
    [
        ("127.0.0.1", ["127.0.0.1"]),
        ("localhost", ["localhost"]),
        ("localhost", ["zk1.example", "localhost"]),
        ("localhost", ["127.0.0.1"]),
    ],
    ids=["address", "name", "one of several", "address of the name"],
)
async def test_a_certificate_for_the_host_in_the_server_line_is_accepted(
    authority: Authority, mock_clock: MockClock, line: str, hosts: list[str]
) -> None:
    certificate = authority.server("own", *hosts)
    first, second = (server(authority, number, certificate) for number in (1, 2))
    async with ensemble_of(first, second, settles=False) as ensemble:
        name(ensemble, line, 1, 2)
        await _tries(ensemble, mock_clock)
        await ensemble.link(1, 2)
        await ensemble.link(2, 1)


async def test_a_client_s_certificate_does_not_make_it_a_member(
    authority: Authority, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    """It dials in the name of a server that is down, or answers where one was."""
    mine, client = authority.server("mine"), authority.server("client", "good.example")
    impostor = server(authority, 2, client, checks_names=False, checks_callers=False)
    async with ensemble_of(server(authority, 1, mine), impostor) as ensemble:
        ensemble[1].port.dial(-1, 2)
        ensemble[2].port.dial(-1, 1)
        await _tries(ensemble, mock_clock)
        assert ensemble[1].links == ensemble[2].links == [("broke", -1, 0)]
        assert not ensemble[1].port.reaches(2)
        said = "\n".join(warnings_in(caplog))
        assert "server 2 shows a certificate for good.example, and its line says 127.0.0.1: give it one" in said
        assert "set ssl.quorum.clientHostnameVerification=false" in said
        assert "certificate is for good.example, not for 127.0.0.1: give it one" in said
        assert "set ssl.quorum.hostnameVerification=false" in said


async def test_names_are_ignored_where_verification_is_off(authority: Authority, mock_clock: MockClock) -> None:
    other = authority.server("other", "good.example")
    lax = {"checks_names": False, "checks_callers": False}
    async with ensemble_of(server(authority, 1, other, **lax), server(authority, 2, other, **lax)) as ensemble:
        await ensemble.link(1, 2)


@pytest.mark.localhost
@pytest.mark.parametrize(
    ("says", "hosts", "secret", "comes_in"),
    [
        ("127.0.0.1", ["good.example"], None, False),
        ("good.invalid", ["good.invalid"], None, False),
        ("localhost", ["good.example"], None, False),
        ("localhost", ["localhost"], None, True),
        ("zk9.invalid", ["127.0.0.1"], None, True),
        ("zk9.invalid", ["zk9.invalid"], SECRET, True),
    ],
)
async def test_a_non_member_needs_the_secret_or_a_certificate_for_its_machine(
    authority: Authority,
    mock_clock: MockClock,
    says: str,
    hosts: list[str],
    secret: EnsembleSecret | None,
    comes_in: bool,
) -> None:
    member = server(authority, 1, authority.server_file, secret=secret)
    guest = server(authority, 9, authority.server("guest", *hosts), secret=secret)
    async with ensemble_of(member, guest, settles=False) as ensemble:
        member.port.set_members({1: [member.address]})
        member.port.admission.admits = lambda server_id: True
        guest.port.admission.addresses = ((says, 2888),)
        for number in range(-1, -8, -1):
            await _tries(ensemble, mock_clock)
            guest.port.dial(number, 1)
            await ensemble.settle()
        assert (("accepted", 1, 9) in member.links) is comes_in


async def test_a_server_is_told_why_its_certificate_is_refused_however_many_hosts_that_is_for(
    authority: Authority, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    fleet = authority.server("fleet", *(f"machine-{number}.north.example" for number in range(100)))
    callee = server(authority, 1, authority.server("zk1", "127.0.0.1"))
    async with ensemble_of(callee, server(authority, 2, fleet), settles=False) as ensemble:
        await _tries(ensemble, mock_clock)
    assert any("it refuses: 'server 2 shows a certificate for machine-0" in message for message in caplog.messages)


@pytest.mark.parametrize(
    ("certificate", "host", "fits"),
    [
        ({"subjectAltName": (("DNS", "ZK1.example"),)}, "zk1.Example.", True),
        ({"subjectAltName": (("DNS", "*.example"),)}, "zk1.example", True),
        ({"subjectAltName": (("DNS", "*.example"),)}, "zk1.north.example", False),
        ({"subjectAltName": (("DNS", "*.example"),)}, "example", False),
        ({"subjectAltName": (("DNS", "zk1xexample"),)}, "zk1.example", False),
        ({"subjectAltName": (("IP Address", "2001:DB8:0:0:0:0:0:1"),)}, "2001:db8::1", True),
        ({"subjectAltName": (("IP Address", "10.0.0.1"),)}, "10.0.0.2", False),
        ({"subjectAltName": (("DNS", "*"),)}, "10.0.0.2", False),
        ({"subject": ((("organizationName", "zk"),), (("commonName", "zk1"),))}, "zk1", True),
        ({"subject": ((("commonName", "zk1"),),), "subjectAltName": (("email", "a@b"),)}, "zk1", True),
        ({"subject": ((("commonName", "zk1"),),), "subjectAltName": (("URI", "spiffe://b/zk1"),)}, "zk1", True),
        ({"subject": ((("commonName", "zk1"),),), "subjectAltName": (("DNS", "zk2"),)}, "zk1", False),
        ({"subject": ((("commonName", "zk1"),),), "subjectAltName": (("IP Address", "10.0.0.1"),)}, "zk1", False),
        ({}, "zk1", False),
    ],
)
async def test_a_certificate_matches_the_hosts_that_it_names(certificate: Any, host: str, fits: bool) -> None:
    assert CertificateNames.of(certificate).matches(host) is fits


async def test_an_expiry_is_put_down_to_the_certificate_or_its_authority(
    authority: Authority, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    good = authority.server("good", "127.0.0.1")
    old = authority.server("old", "127.0.0.1", not_after=datetime.now(UTC) - timedelta(hours=1))
    async with ensemble_of(server(authority, 1, good), server(authority, 2, old)) as ensemble:
        await ensemble._settle_until(lambda: "our certificate has expired" in caplog.text)
        assert "or that of its authority" in caplog.text
        assert "keyStore.location there, or its authority's" in ensemble[1].port.problem_with(2)
        assert kind_of(ensemble[1].port.problem_with(2)) is PeerFailureKind.TLS
