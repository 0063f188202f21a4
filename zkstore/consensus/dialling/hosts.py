"""A cache of the last DNS answer for each host.

An answer stays until another one replaces it. A server's address changes far more rarely than name servers fail, and
the handshake finds out if another server has taken the address.
"""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final, NamedTuple

HOSTS_MAX: Final = 1024
"""A server that connects can announce any host name for itself, so the cache needs a bound."""


class HostEntry(NamedTuple):
    """What is known of one host.

    Attributes:
        ips: the last good answer, in the system's order of preference.
        error: why the last look-up has failed, or "".
        is_pending: a look-up is running.
    """

    ips: tuple[str, ...] = ()
    error: str = ""
    is_pending: bool = False

    @property
    def problem(self) -> str:
        """Why `ips` may be missing or out of date, or ""."""
        return self.error or ("the name servers (DNS) have not answered yet" if self.is_pending else "")


class HostCache:
    """The entries of the names that were looked up most recently. An IP address resolves to itself."""

    def __init__(self) -> None:
        self.entries: dict[str, HostEntry] = {}

    def __getitem__(self, host: str) -> HostEntry:
        return self.entries.get(host) or HostEntry(() if is_name(host) else (host,))

    def begin_lookup(self, host: str) -> bool:
        """Return whether the caller must look the host up. If so, it must report the result, however late."""
        entry = self[host]
        if entry.is_pending or not is_name(host):
            return False
        others = [(name, other) for name, other in self.entries.items() if name != host]
        newest_others = others[-(HOSTS_MAX - 1) :]
        self.entries = dict([*newest_others, (host, entry._replace(is_pending=True))])
        return True

    def resolved(self, host: str, ips: Iterable[str]) -> None:
        """Record the answer to a look-up."""
        self.entries[host] = HostEntry(tuple(ips))

    def failed(self, host: str, error: str) -> None:
        """Record that a look-up has failed."""
        self.entries[host] = HostEntry(self[host].ips, error)


def is_name(host: str) -> bool:
    """Return whether the host is a name, and not an IP address."""
    try:
        ip_address(host.partition("%")[0])  # An IPv6 address may end in a zone, as in fe80::1%eth0.
    except ValueError:
        return True
    return False
