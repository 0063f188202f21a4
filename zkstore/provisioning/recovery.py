"""Rebuilds the operator's folder after it was lost, from copies of the servers' files.

The authority's key is gone, so the folder gets a new authority. Until the clients have their new folders, both
authorities are trusted, and the servers keep their old certificates. The list of clients cannot be recovered, because
the servers do not know the clients' names.
"""

import re
from typing import Final

from zkstore.errors import DirectoryUnusableError
from zkstore.provisioning import certificates, keys, server_files
from zkstore.provisioning.changes import Changes
from zkstore.provisioning.inventory import PROGRAM, Inventory, parse_host

_ADVICE: Final = "Copy each server's files there, as `zkstore manual recovery` shows"


def recover(files: Changes) -> Inventory:
    """Add the ensemble's secret and the former authority to `files`, and return the inventory. Raises ZkStoreError."""
    folders = sorted(each.parent.name for each in files.path.glob("server-*/zoo.cfg"))
    if not folders:
        raise DirectoryUnusableError("there is no server-HOST/zoo.cfg here", where=files.path, advice=_ADVICE)
    first = folders[0]

    servers = _servers(files, folders)
    # Finds the program in a line such as "ExecStart=/opt/zkstore/bin/zkstore serve ...".
    started = re.search(r"^ExecStart=(\S+/zkstore) ", files.text(f"{first}/zkstore.service", ""), re.MULTILINE)
    inventory = Inventory(servers, max(servers.values()), program=started[1] if started else PROGRAM)
    # An alias is a name that all certificates have, and that `certificate_names` does not derive from the hosts.
    shared_names = _names_in_all_certificates(files, folders)
    inventory.aliases = sorted(shared_names.difference(inventory.certificate_names(list(servers))))

    with files.parsing(f"{first}/ca.pem", _ADVICE):
        files.put(keys.FORMER_AUTHORITY, certificates.ensembles_authorities(files.read(f"{first}/ca.pem") or b""))

    secrets = files.text(f"{first}/secret").replace(",", " ").split()
    secret = secrets[0] if secrets else ""
    files.put(keys.SECRET, f"{secret}\n")
    return inventory


def _servers(files: Changes, folders: list[str]) -> dict[str, int]:
    """Return each host's server id. All folders must have the same server lines."""
    lines = [server_files.hosts_in(files.text(f"{each}/zoo.cfg"), f"{files.path}/{each}/zoo.cfg") for each in folders]
    servers = {parse_host(host): number for number, host in sorted(lines[0].items())}

    are_equal = all(each == lines[0] for each in lines)
    are_members = all(folder.removeprefix("server-") in servers for folder in folders)
    if not (are_equal and are_members):
        what = "the server lines differ between these folders, or do not name their hosts"
        raise DirectoryUnusableError(what, where=files.path, advice="Keep only the present members' newest files")
    return servers


def _names_in_all_certificates(files: Changes, folders: list[str]) -> set[str]:
    names = []
    for folder in folders:
        with files.parsing(f"{folder}/server.pem", _ADVICE):
            names.append(certificates.names_in(files.read(f"{folder}/server.pem") or b""))
    return set.intersection(*names)
