"""IPv6 addresses with a zone, such as `fe80::1%eth0`, where the zone names a local interface."""

import socket


def with_numeric_zone(host: str) -> str:
    """Return `host` with its zone, if any, replaced by the interface's index.

    The C library resolves interface names only for link-local addresses, but people also write `::1%lo`. Raises OSError
    if there is no such interface.
    """
    address, percent, zone = host.partition("%")
    if not percent or ":" not in address or zone.isdecimal():
        return host
    return f"{address}%{socket.if_nametoindex(zone)}"
