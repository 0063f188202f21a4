"""Which interfaces a server listens on, given what the hosts of the server lines resolve to."""

import logging
import socket

import pytest

from zkstore.net.resolver import SocketAddress
from zkstore.server.runtime import network_interfaces

pytestmark = pytest.mark.localhost

ALL = ("0.0.0.0",)
HERE = {"127.0.0.1", "127.0.1.1", "::1", "10.0.0.1", "10.1.0.1", "fd00::1", "fe80::1"}
HOSTS = {
    "zk1": ("10.0.0.1",),
    "debian": ("127.0.1.1",),
    "both": ("127.0.1.1", "10.0.0.1"),
    "wide": ("fd00::1", "10.0.0.1", "10.1.0.1"),
    "moved": ("10.0.0.77",),
    "partly": ("10.0.0.77", "10.1.0.1"),
    "zk2": ("10.0.0.2",),
    "fe80::1%eth0": ("fe80::1%4",),
    "localhost": ("::1", "127.0.0.1"),
}


def socket_address(text: str, port: int) -> SocketAddress:
    """Return an address in the form that the socket module uses."""
    host, _, zone = text.partition("%")
    return (socket.AF_INET6, (host, port, 0, int(zone or 0))) if ":" in host else (socket.AF_INET, (host, port))


@pytest.fixture(autouse=True)
def machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fake a machine that has the addresses `HERE` and resolves `HOSTS`."""

    def look_up(host: str, port: int) -> list[SocketAddress]:
        found = HOSTS.get(host, (host,) if host[0].isdecimal() else ())
        if not found:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [socket_address(each, port) for each in found]

    def is_here(address: SocketAddress) -> bool:
        return address[1][0] in HERE

    monkeypatch.setattr(network_interfaces.RESOLVER, "resolve", look_up)
    monkeypatch.setattr(network_interfaces, "_is_here", is_here)


@pytest.mark.parametrize(
    ("host", "others", "expected", "remark"),
    [
        ("zk1", ("zk2",), ("10.0.0.1",), ""),
        ("10.0.0.1", ("zk2",), ("10.0.0.1",), ""),
        ("wide", ("zk2",), ("fd00::1", "10.0.0.1", "10.1.0.1"), ""),
        ("both", ("zk2",), ("127.0.1.1", "10.0.0.1"), ""),
        ("fe80::1%eth0", ("zk2",), ("fe80::1%4",), ""),
        ("partly", ("zk2",), ("10.1.0.1",), ""),
        ("0.0.0.0", ("zk2",), ALL, ""),
        ("0:0:0:0:0:0:0:0", (), ALL, ""),
        ("nobody", ("zk2",), ALL, "nobody is not known here yet (name or service not known)"),
        ("debian", ("localhost", "zk2"), ALL, "debian is 127.0.1.1 here, where servers on other machines cannot call"),
        ("debian", ("nobody",), ALL, "debian is 127.0.1.1 here, where servers on other machines cannot call"),
        ("debian", ("localhost", "127.0.0.1"), ("127.0.1.1",), ""),
        ("localhost", ("0.0.0.0",), ("::1", "127.0.0.1"), ""),
        ("localhost", (), ("::1", "127.0.0.1"), ""),
        ("moved", ("zk2",), ALL, "moved is 10.0.0.77, which is no address of this machine"),
        ("10.0.0.77", ("zk2",), ("10.0.0.77",), ""),  # It cannot be bound, and startup reports that.
    ],
)
def test_a_host_is_mapped_to_local_interfaces(
    host: str, others: tuple[str, ...], expected: tuple[str, ...], remark: str
) -> None:
    assert network_interfaces.interfaces_for(host, others) == (expected, remark)


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("debian", "0.0.0.0"),
        ("nobody", "0.0.0.0"),
        ("both", "10.0.0.1"),
        ("zk1", "10.0.0.1"),
        ("127.0.0.1", "127.0.0.1"),
        ("localhost", "localhost"),
    ],
)
def test_clients_come_in_by_the_name_that_other_servers_use(host: str, expected: str) -> None:
    assert network_interfaces.for_clients(host, ["zk2.example", host], ["zk2"]) == expected


def test_an_interface_that_was_chosen_for_clients_stays_the_only_one() -> None:
    assert [network_interfaces.for_clients(host, ["zk1"], ["zk2"]) for host in ("nobody", "debian")] == [
        "nobody",
        "debian",
    ]


def test_of_one_port_all_interfaces_are_enough(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    places = [("zk1", 2888), ("nobody", 2888), ("zk1", 2889), ("10.1.0.1", 2889), ("zk1", 2889)]
    assert network_interfaces.bind_addresses(places, ["zk2"]) == [
        ("0.0.0.0", 2888),
        ("10.0.0.1", 2889),
        ("10.1.0.1", 2889),
    ]
    assert "port 2888 is open for other servers at all interfaces" in caplog.text
