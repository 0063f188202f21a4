"""The `addresses` file in a data directory, which tells `zkstore status` where the running server listens.

    clients 0.0.0.0 2181
    tls 0.0.0.0 2281
    member zk1 2888
    option --ca /etc/zkstore/ca.pem

The operating system lists a process's ports, but not their purpose. The options name the server's TLS files. Commands
that the server's owner runs use those files to connect. Each start rewrites the file, so it is never fsynced.
"""

from __future__ import annotations

import logging
import re
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from zkstore.storage.durable_files import owner_only_opener
lazy from zkstore.server.client_ports import PortAddress, Ports
lazy from zkstore.server.config.config import Config

logger = logging.getLogger(__name__)

NAME: Final = "addresses"


class ServerAddresses(NamedTuple):
    """A server's client addresses, and the peer addresses of its ensemble's `members` (none if standalone)."""

    plain: PortAddress | None = None
    secure: PortAddress | None = None
    members: frozenset[PortAddress] = frozenset()
    tls_files: tuple[tuple[str, Path], ...] = ()

    @property
    def client_ports(self) -> set[int]:
        """The ports for clients, plain and TLS."""
        return {port for _, port in filter(None, (self.plain, self.secure))}


def write(config: Config, ports: Ports) -> None:
    """Replace the file. The caller must hold the directory's lock. A failure is only logged."""
    data_dir = config.data_dir
    ensemble = config.ensemble
    files = {"ca": config.tls_ca_file, "cert": config.tls_certificate_file, "key": config.tls_key_file}
    rows = [("clients", ports.plain), ("tls", ports.secure)]
    if ensemble is not None:
        members = ensemble.others if ensemble.is_apaches else ensemble.membership.members
        # A member may have several addresses. The file names only the first.
        rows += [("member", (each.host, each.peer_port)) for member in members for each in member.addresses[:1]]

    try:
        (data_dir / NAME).unlink(missing_ok=True)
        with open(data_dir / NAME, "x", encoding="utf-8", opener=owner_only_opener) as file:
            for kind, address in rows:
                if address:
                    host, port = address
                    file.write(f"{kind} {host} {port}\n")
            for name, path in files.items():
                if path:
                    file.write(f"option --{name} {quote(bytes(path.absolute()))}\n")
    except OSError as error:
        logger.warning("%s: cannot write the addresses file for `zkstore status`: %s", data_dir, error.strerror)


def parse(text: str) -> ServerAddresses:
    """Parse the file's text, skipping malformed lines."""
    split_lines = (line.split() for line in text.splitlines())
    # An address has the form "KIND HOST PORT".
    rows = [words for words in split_lines if len(words) == 3 and words[-1].isdecimal()]
    by_kind = {kind: (host, int(port)) for kind, host, port in rows}
    members = frozenset((host, int(port)) for kind, host, port in rows if kind == "member")

    options = re.findall(r"^option --(ca|cert|key) (\S+)$", text, re.MULTILINE)
    files = tuple((name, Path(unquote(path, errors="surrogateescape"))) for name, path in options)
    return ServerAddresses(by_kind.get("clients"), by_kind.get("tls"), members, files)
