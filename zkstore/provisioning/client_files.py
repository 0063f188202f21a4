"""The text of a client's settings: for zkstore's commands and client, for kazoo, for Java, and for Prometheus."""

import json
import re
from collections.abc import Iterable
from pathlib import Path

from zkstore.admin import metrics
from zkstore.client.connect_string import Address
from zkstore.client.profile import FILE_NAME


def templates(servers: str, place: Path, login: str | None) -> dict[str, str]:
    """Return the settings for a folder that will be used at `place`. Only the profile gets the `login`."""
    ca = str(place / "ca.pem")
    certificate = str(place / "client.pem")
    kazoo = {"hosts": servers, "use_ssl": True, "ca": ca, "certfile": certificate, "keyfile": certificate}
    auth_line = "" if login is None else f"auth = {json.dumps(login, ensure_ascii=False)}\n"
    return {
        FILE_NAME: f"""\
# For --profile, ZKSTORE_PROFILE and zkstore.client.read_profile. Paths are relative to this file.
server = "{servers}"
ca = "ca.pem"
cert = "client.pem"
{auth_line}""",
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
    """Replace the connect string `former` with `servers` in one of a client's files.

    A chroot is kept. If the user has entered other servers, the text is unchanged.
    """
    # Matches the whole string after its opening quote, as in "zk1:2281" or "zk1:2281/app".
    return re.sub(f'"{re.escape(former)}(?=["/])', f'"{servers}', text)


def with_login(text: str, login: str) -> str:
    """Return the profile of the user `super`, with a new login."""
    user = re.escape(":".join(login.split(":")[:2]))  # "digest:super"
    # Matches the quoted "digest:super:PASSWORD", with any escapes. The lambda keeps `sub` from expanding backslashes.
    return re.sub(rf'"{user}:(?:[^"\\\n]|\\.)*"', lambda _: json.dumps(login, ensure_ascii=False), text)


def prometheus_templates(hosts: Iterable[str]) -> dict[str, str]:
    """Return the files for Prometheus and Grafana.

    Prometheus scrapes the HTTPS port without a login, so it gets no metrics that contain the names of znodes.
    """
    files = {name: (metrics.FILES / name).read_text() for name in ("alerts.yml", "dashboard.json")}
    files["prometheus.yml"] = f"""\
# Start Prometheus with this file, or copy its parts into your own. Keep alerts.yml and ca.pem beside it.
# Use one job for each ensemble, because some alerts compare the servers of a job.

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: zkstore
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: ca.pem
    static_configs:
      - targets: {prometheus_targets(hosts)}
"""
    return files


def prometheus_targets(hosts: Iterable[str]) -> str:
    """Return the list of these servers' HTTPS ports."""
    return json.dumps([str(Address(host, 8080)) for host in hosts])


def _escaped(value: str) -> str:
    """Escape a property's value, because Java reads such files as Latin-1."""
    return json.dumps(value)[1:-1]  # JSON has the same \uXXXX escapes. The slice drops its quotes.
