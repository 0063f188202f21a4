"""The text of a server's files: its zoo.cfg, its units and scripts, and the Secret that holds them on Kubernetes."""

import base64
import hashlib
import re
from collections.abc import Mapping, Sequence
from importlib import resources
from typing import Final

from zkstore.client.connect_string import PORT, Address
from zkstore.client.profile import FILE_NAME, TLS_PORT
from zkstore.provisioning.inventory import Inventory
from zkstore.server.config import properties
from zkstore.server.config.value_cleanup import clean_value

PEER_PORT: Final = 2888
INSTALLER: Final = "install.sh"
DEPLOYER: Final = "deploy.sh"
CLIENT_LIST: Final = "crl.pem"
QUORUM_LIST: Final = "quorum-crl.pem"
LISTS: Final = (CLIENT_LIST, QUORUM_LIST)
"""The revocation lists for clients and for other servers.

Both files have the same content, but `install.sh` updates the list for servers in a later step.
"""
EMPTY_LIST: Final = ".empty-crl.pem"
"""The list with which `install.sh` begins on a host that has no `QUORUM_LIST` yet."""
_UNITS: Final = ("zkstore-backup", "zkstore.service", "zkstore-backup.service", "zkstore-backup.timer")
_SERVER_LINE: Final = r"(?mi)^(?P<key>[ \t]*server\.(?P<id>\d+)[ \t=:]+[\"']?)(?P<host>\[.*?\]|[^:\s]+)"
"""Matches a server line up to its host, such as `server.1=zk1` or `server.2 = "[::1]`.

The group `key` is everything before the host.
"""

_ZOO_CFG: Final = """\
# Add your own settings. `zkstore init` changes only the server lines, founders, removedServers and super's digest.
dataDir={data}
tickTime=2000

# Clients
{plain}secureClientPort={port}
ssl.keyStore.location={conf}/server.pem
ssl.trustStore.location={conf}/ca.pem
4lw.commands.whitelist=srvr,mntr,hash,dirs,ruok
DigestAuthenticationProvider.superDigest={super_digest}
zkstore.closeRoot=true
zkstore.inheritAcl=true

# HTTP
admin.serverAddress=0.0.0.0
{https}

# Servers
sslQuorum=true
ssl.quorum.keyStore.location={conf}/server.pem
ssl.quorum.trustStore.location={conf}/ca.pem
{secret}
# Many machines resolve their own name to a loopback address.
quorumListenOnAllIPs=true
standaloneEnabled=false

# Revoked certificates. These files need a list from each authority in ca.pem.
{lists}"""
_HTTPS: Final = "admin.forceHttps=true\n# The certificate says which names are this server's.\nzkstore.adminNames=*"
_HTTPS_IN_POD: Final = "# The manifest's probes ask without TLS.\nadmin.portUnification=true"


def zoo_cfg(inventory: Inventory, super_digest: str) -> str:
    """Return a new ensemble's settings, without the server lines."""
    in_pod = inventory.namespace is not None
    lists = list_settings(inventory)
    return _ZOO_CFG.format(
        data="/data" if in_pod else "/var/lib/zkstore",
        conf=_conf(inventory),
        plain=f"clientPort={PORT}\n" if inventory.has_plain_port else "",
        port=TLS_PORT,
        secret="# The manifest passes the secret." if in_pod else "zkstore.ensembleSecretFile=/etc/zkstore/secret",
        super_digest=super_digest,
        https=_HTTPS_IN_POD if in_pod else _HTTPS,
        lists="".join(f"{key}={path}\n" for key, path in lists.items()),
    )


def list_settings(inventory: Inventory) -> dict[str, str]:
    """Return the settings that name the revocation lists. Pods share a certificate, so they need no quorum list."""
    lists = {"zkstore.tlsCrlFile": CLIENT_LIST}
    if not inventory.namespace:
        lists["zkstore.quorumTlsCrlFile"] = QUORUM_LIST
    return {key: f"{_conf(inventory)}/{name}" for key, name in lists.items()}


def _conf(inventory: Inventory) -> str:
    return "/conf" if inventory.namespace else "/etc/zkstore"


def units(inventory: Inventory, sources: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the units and the backup script, which the operator may edit.

    `sources` has the templates from the `files/` folder of another release. By default, this release's templates are
    used.
    """
    sources = sources or {name: _source(name) for name in (*_UNITS, "sandbox.conf")}
    texts = {name: sources[name].replace("@SANDBOX@\n", sources["sandbox.conf"]) for name in _UNITS}
    return {name: text.replace("@BIN@", _bin(inventory)) for name, text in texts.items()}


def installer(inventory: Inventory) -> str:
    """Return the script that runs on a host."""
    return _source(INSTALLER).replace("@BIN@", _bin(inventory))


def deployer(hosts: Sequence[str], late: Sequence[str]) -> str:
    """Return the script that deploys to the hosts in this order.

    The `late` hosts are new servers that must not start before all existing servers have been updated.
    """
    return _source(DEPLOYER).replace("@HOSTS@", " ".join(hosts)).replace("@LATE@", " ".join(late))


def order_in(script: str) -> tuple[list[str], list[str]]:
    """Return the `hosts` and `late` arguments from which `deployer` made this script."""
    # The script has them as all='zk1 zk2 zk3' and late='zk3'.
    found = re.search(r"^all='(?P<all>.*)'\s+late='(?P<late>.*)'", script, re.MULTILINE)
    return ([], []) if found is None else (found["all"].split(), found["late"].split())


def checksum(text: str, inventory: Inventory) -> str:
    """Return the checksum of a unit or a script. It does not depend on the program's path."""
    return hashlib.sha256(text.replace(_bin(inventory), "@BIN@", 1).encode(errors="replace")).hexdigest()[:16]


def _source(name: str) -> str:
    return resources.files(__package__).joinpath("files", name).read_text()


def _bin(inventory: Inventory) -> str:
    return inventory.program.removesuffix("/zkstore")


def value_in(zoo_cfg: str, name: str, key: str) -> str | None:
    """Return a setting's value as a server reads it from the file of this `name`, or None. Raises ConfigError."""
    found = [each.value for each in properties.parse(zoo_cfg, name) if each.key.lower().endswith(key.lower())]
    return clean_value(found[-1], may_have_comment=True).value if found else None


def hosts_in(zoo_cfg: str, name: str) -> dict[int, str]:
    """Return the host of each server line. Raises ConfigError."""
    lines = (re.match(_SERVER_LINE, f"{each.key}={each.value}") for each in properties.parse(zoo_cfg, name))
    return {int(line["id"]): line["host"] for line in lines if line}


def with_host(zoo_cfg: str, number: int, host: str) -> str:
    """Return a zoo.cfg in which a server's line has another host."""
    written = f"[{host}]" if ":" in host else host

    def replaced(line: re.Match[str]) -> str:
        return line["key"] + written if int(line["id"]) == number else line.group()

    return re.sub(_SERVER_LINE, replaced, zoo_cfg)


def with_server_lines(zoo_cfg: str, name: str, inventory: Inventory) -> str:
    """Return a zoo.cfg with the lines of exactly these servers. A line that stays is unchanged. Raises ConfigError."""
    wanted = {f"server.{number}": inventory.peer_host(host) for host, number in inventory.servers.items()}
    keys = {each.line: each.key.lower() for each in properties.parse(zoo_cfg, name)}
    present = {line: key for line, key in keys.items() if re.fullmatch(r"server\.\d+", key)}
    gone = [line for line, key in present.items() if key not in wanted]
    # A client port in these lines would open a port without TLS.
    new = [f"{key}={Address(host, PEER_PORT)}:3888" for key, host in wanted.items() if key not in present.values()]
    return "\n".join([*properties.without(zoo_cfg, gone), *new, ""]) if gone or new else zoo_cfg


def kubernetes_secret(namespace: str, files: Mapping[str, bytes]) -> str:
    """Return the Secret that the manifest mounts at /conf. Its profile lets `kubectl exec` reach the TLS port."""
    data = {**files, FILE_NAME: b'ca = "ca.pem"\ncert = "server.pem"\n', "profile-path": b"/conf"}
    data["ensemble-secret"] = data.pop("secret").strip()
    return (
        "# `zkstore init` writes this file from those beside it.\n"
        f'apiVersion: v1\nkind: Secret\nmetadata:\n  name: zkstore\n  namespace: "{namespace}"\ndata:\n'
    ) + "".join(f"  {name}: {base64.b64encode(content).decode()}\n" for name, content in data.items())
