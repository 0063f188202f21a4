"""Translation of interface names in IPv6 zones to interface numbers."""

import socket

import pytest

from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.net import listeners
from zkstore.net.resolver import socket_addresses

ZONED = [f"{address}%{name}" for address in ("::1", "fe80::1", "ff02::1") for _, name in socket.if_nameindex()[:2]]


@pytest.mark.parametrize("host", ["localhost", "::1", "10.0.0.1", "odd%name", "::1%0", "fe80::1%7"])
def test_an_address_without_an_interface_name_is_unchanged(host: str) -> None:
    assert with_numeric_zone(host) == host


@pytest.mark.parametrize("host", ZONED)
def test_an_interface_is_found_by_its_name(host: str) -> None:
    [(family, address)] = socket_addresses(host, 2181)
    assert (family, address[:2]) == (socket.AF_INET6, (address[0], 2181))
    assert with_numeric_zone(host).partition("%")[2] == str(socket.if_nametoindex(host.partition("%")[2]))


def test_an_unknown_interface_raises_os_error() -> None:
    with pytest.raises(OSError):
        listeners.listen("::1%no-such-if", 0, None)
