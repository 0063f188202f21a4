"""Formats numbers, dates and addresses as Java does, because tools parse these forms in four-letter words."""

from __future__ import annotations

import ipaddress
import time
from typing import Final
lazy from decimal import Decimal

_DAYS: Final = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
_MONTHS: Final = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")


def double(value: float) -> str:
    """Format like `Double.toString`, after rounding to four decimals: 0.0, 0.25, 1.2E7."""
    rounded = round(value, 4)
    if rounded == 0:
        return "0.0"
    if 1e-3 <= abs(rounded) < 1e7:
        return str(float(rounded))
    number = Decimal(repr(float(rounded)))
    exponent = number.adjusted()
    mantissa = f"{number.scaleb(-exponent).normalize():f}"
    if "." not in mantissa:
        mantissa += ".0"
    return f"{mantissa}E{exponent}"


def date(time_ms: int) -> str:
    """Format like `Date.toString`, in the local time zone and in any locale: Tue Mar 26 16:50:58 UTC 2019."""
    at = time.localtime(time_ms // 1000)
    clock = f"{at.tm_hour:02}:{at.tm_min:02}:{at.tm_sec:02}"
    return f"{_DAYS[at.tm_wday]} {_MONTHS[at.tm_mon - 1]} {at.tm_mday:02} {clock} {at.tm_zone} {at.tm_year}"


def socket_address(host: str, port: int) -> str:
    """Format like `InetSocketAddress.toString` without a host name: /127.0.0.1:80, /[0:0:0:0:0:0:0:1]:80."""
    address, percent, scope = host.partition("%")
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return f"/{host}:{port}"  # Not an IP address, but for example the path of a Unix socket.
    if isinstance(parsed, ipaddress.IPv4Address):
        return f"/{parsed}:{port}"
    if parsed.ipv4_mapped is not None:
        return f"/{parsed.ipv4_mapped}:{port}"
    groups = ":".join(f"{int(group, 16):x}" for group in parsed.exploded.split(":"))
    return f"/[{groups}{percent}{scope}]:{port}"
