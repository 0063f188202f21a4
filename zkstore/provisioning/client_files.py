"""The text of a client's settings: for zkstore's commands and client, for kazoo, and for Java."""

from __future__ import annotations

import json
import re
from pathlib import Path

from zkstore.client.profile import FILE_NAME


def templates(servers: str, place: Path, login: str | None) -> dict[str, str]:
    """Return the settings for a folder that will be used at `place`. Only the profile gets the `login`."""
    ca, certificate = str(place / "ca.pem"), str(place / "client.pem")
    kazoo = {"hosts": servers, "use_ssl": True, "ca": ca, "certfile": certificate, "keyfile": certificate}
    return {
        FILE_NAME: f"""\
# For --profile, ZKSTORE_PROFILE and zkstore.client.read_profile. Paths are relative to this file.
server = "{servers}"
ca = "ca.pem"
cert = "client.pem"
"""
        + ("" if login is None else f"auth = {json.dumps(login, ensure_ascii=False)}\n"),
        "kazoo.json": json.dumps(kazoo, indent=2) + "\n",
        "java.properties": f"""\
# For ZKClientConfig, or for: zkCli.sh -server "{servers}" -client-configuration THIS_FILE
zookeeper.client.secure=true
zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
zookeeper.ssl.keyStore.location={_escaped(certificate)}
zookeeper.ssl.trustStore.location={_escaped(ca)}
""",
    }


def with_servers(text: str, former: str, servers: str) -> str:
    """Return one of those files with a new connect string. A chroot stays, and so do servers of the user's choice."""
    return re.sub(f'"{re.escape(former)}(?=["/])', f'"{servers}', text)


def _escaped(value: str) -> str:
    """Escape a property's value, because Java reads such files as Latin-1."""
    return json.dumps(value)[1:-1]
