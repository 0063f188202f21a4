"""Listening sockets."""

import errno
import socket
from contextlib import ExitStack
from typing import Any

import pytest

from zkstore.net.listeners import UNSET_HOST, Listener, listen, listen_again, listen_instead, unmapped
from zkstore.server.runtime import network_interfaces
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.localhost


def test_port_0_picks_a_free_one() -> None:
    [listener] = listen("127.0.0.1", 0, None)
    with listener.socket as listening:
        host, port = listening.getsockname()
        assert host == "127.0.0.1"
        assert port > 0
        socket.create_connection((host, port)).close()


def test_a_port_that_is_taken_cannot_be_listened_on() -> None:
    [listener] = listen("127.0.0.1", 0, 5)
    with listener.socket as listening, pytest.raises(OSError, match="Address already in use"):
        listen("127.0.0.1", listening.getsockname()[1], None)


@pytest.mark.parametrize("host", ["no-such-host.invalid", "no..name"])
def test_an_unknown_host_cannot_be_listened_on(host: str) -> None:
    with pytest.raises(OSError):
        listen(host, 0, None)


@pytest.mark.parametrize(
    "addresses",
    [
        [(socket.AF_INET6, ("::1", 0, 0, 0)), (socket.AF_INET, ("127.0.0.1", 0))],
        [(socket.AF_INET, ("192.0.2.1", 0)), (socket.AF_INET, ("127.0.0.1", 0))],  # No machine has the first address.
    ],
)
def test_a_name_is_listened_on_at_its_first_ipv4_address_here(monkeypatch: pytest.MonkeyPatch, addresses: Any) -> None:
    found = [(family, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address) for family, address in addresses]
    real = socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, port, **how: found if host == "zk1" else real(host, port, **how)
    )
    [listener] = listen("zk1", 0, None)
    assert listener.address[0] == "127.0.0.1"
    close(listener)


def can_connect(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port)).close()
    except OSError:  # refused, or no such interface
        return False
    return True


def has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


def close(*listeners: Listener) -> None:
    for listener in listeners:
        listener.socket.close()


def test_one_address_takes_the_place_of_all_interfaces_at_the_same_port() -> None:
    [port] = free_ports(1)
    old = listen("0.0.0.0", port, None)
    [new] = listen_instead(old, "127.0.0.1", port, None)
    assert can_connect("127.0.0.1", port)
    assert not can_connect("127.0.0.2", port)
    assert not can_connect("::1", port)
    close(*old, new)


def test_the_old_listener_stays_if_the_new_address_is_taken() -> None:
    [port] = free_ports(1)
    [old] = listen("127.0.0.1", port, None)
    [other] = listen("127.0.0.2", port, None)
    with pytest.raises(OSError, match="Address already in use"):
        listen_instead([old], "0.0.0.0", port, None)
    assert can_connect("127.0.0.1", port)
    close(old, other)


def test_a_displaced_listener_can_listen_again() -> None:
    [port] = free_ports(1)
    old = listen("0.0.0.0", port, None)
    close(*listen_instead(old, "127.0.0.1", port, None))
    listen_again(old, None)
    assert can_connect("127.0.0.2", port)
    close(*old)


def test_all_interfaces_include_ipv6_where_it_exists() -> None:
    listeners = listen("0.0.0.0", 0, None)
    port = listeners[0].socket.getsockname()[1]
    assert can_connect("127.0.0.1", port)
    assert can_connect("::1", port) is has_ipv6()
    close(*listeners)


def test_a_port_that_is_taken_for_ipv6_only_counts_as_taken() -> None:
    if has_ipv6():
        [other] = listen("::1", 0, None)
        with pytest.raises(OSError, match="Address already in use"):
            listen("0.0.0.0", other.socket.getsockname()[1], None)
        close(other)


@pytest.mark.parametrize(
    "host", ["::ffff:0:10.0.0.1", "::ffff:0:a00:1", "::ffff:1", "::1", "fe80::1%eth0.5", "10.0.0.1"]
)
def test_only_a_mapped_address_becomes_ipv4(host: str) -> None:
    assert unmapped(host) == host
    assert unmapped("::ffff:10.0.0.1") == "10.0.0.1"


needs_ipv6 = pytest.mark.skipif(not network_interfaces.is_this_machine("::1"), reason="this machine has no IPv6")


def addresses_of_localhost(port: int) -> list[tuple[str, int]]:
    with ExitStack() as stack:
        listeners = listen(UNSET_HOST, port, None)
        for listener in listeners:
            stack.enter_context(listener.socket)
        return [listener.address for listener in listeners]


@needs_ipv6
def test_localhost_is_one_port_at_both_loopback_addresses() -> None:
    (host, port), ipv6 = addresses_of_localhost(0)
    assert (host, ipv6) == ("127.0.0.1", ("::1", port))


@needs_ipv6
def test_localhost_is_not_shared_with_a_server_at_the_ipv6_address() -> None:
    [port] = free_ports(1)
    with socket.create_server(("::1", port), family=socket.AF_INET6), pytest.raises(OSError, match="in use"):
        addresses_of_localhost(port)
    assert len(addresses_of_localhost(port)) == 2


@pytest.mark.parametrize("number", [errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL])
def test_localhost_needs_no_ipv6(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    class WithoutIpv6(socket.socket):
        def __init__(self, family: int, kind: int) -> None:
            if family == socket.AF_INET6:
                raise OSError(number, "no IPv6")
            super().__init__(family, kind)

    monkeypatch.setattr(socket, "socket", WithoutIpv6)
    assert [host for host, _ in addresses_of_localhost(0)] == ["127.0.0.1"]
