"""Finds out whether a reloaded certificate still names the host at which the other servers dial this server."""

from collections.abc import Sequence

from zkstore.consensus.wildcard_hosts import is_routable
from zkstore.net.peers.tls import CertificateNames, address_of
from zkstore.net.tls.certificates import Certificates


def has_lost_host(certificates: Certificates, hosts: Sequence[str]) -> bool:
    """Return whether the server's first certificate named one of its `hosts`, and its current one fits none.

    If the first certificate named none either, the other servers may know this server by another name.
    """
    if not certificates.checks_names:
        return False
    first = CertificateNames.of(certificates.self_check.first_certificate)
    last = CertificateNames.of(certificates.self_check.last_certificate)
    return any(map(first.matches, hosts)) and not any(_may_fit(last, host) for host in hosts)


def _may_fit(names: CertificateNames, host: str) -> bool:
    if names.matches(host):
        return True
    # The other servers also accept the address to which they resolve a name, and only they know that address.
    is_name = address_of(host) is None
    return is_name and any(is_routable(str(each)) == is_routable(host) for each in names.addresses)
