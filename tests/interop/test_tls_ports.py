"""Every TLS port follows its own settings for protocols, ciphers and client certificates."""

import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.authority import Authority
from tests.interop.processes import ServerProcess, run_zkstore
from tests.waiting import DEADLINE_S, wait_until
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.interop, pytest.mark.thorough]

TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
GET_METRICS = b"GET /metrics HTTP/1.0\r\n\r\n"

PORTS = {
    "clients": ("ssl", "secureClientPort={port} {ssl}", b"srvr"),
    "servers": ("ssl.quorum", "sslQuorum=true {quorum} zkstore.myId=1 {members}", b""),
    "admin": ("ssl", "{admin} {ssl}", GET_METRICS),
    "admin as in ZooKeeper": ("ssl.quorum", "{admin} {quorum}", GET_METRICS),
    "admin with both": ("ssl.quorum", "{admin} {ssl} {quorum}", GET_METRICS),
    "metrics": ("metricsProvider.ssl", "metricsProvider.httpsPort={port} {metrics}", GET_METRICS),
}
"""For each port: the prefix of its settings, the setting that opens it, and a request that it answers."""


class Port:
    """A server with one of `PORTS`."""

    def __init__(self, home: Path, kind: str, *more: str) -> None:
        self.authority = Authority(home / "tls")
        self.number, *others = free_ports(6)
        _, template, self._request = PORTS[kind]
        stores = f"#.keyStore.location={self.authority.server_file} #.trustStore.location={self.authority.ca_file}"
        peers = [self.number, *others]
        lines = template.format(
            port=self.number,
            ssl=stores.replace("#", "ssl"),
            quorum=stores.replace("#", "ssl.quorum"),
            metrics=stores.replace("#", "metricsProvider.ssl") + " metricsProvider.httpHost=127.0.0.1",
            admin=f"admin.enableServer=true admin.serverPort={self.number} admin.forceHttps=true",
            members=" ".join(f"server.{n}=127.0.0.1:{peers[n - 1]}:{peers[n + 2]}" for n in (1, 2, 3)),
        ).split()
        (home / "zoo.cfg").write_text(
            "\n".join([*lines, "secureClientPortAddress=127.0.0.1", *(line.format(port=self.number) for line in more)])
        )
        flags = ["--admin-enabled", "true", "--admin-port", str(self.number)] if kind.startswith("admin") else []
        self.server = ServerProcess(home / "data", *flags, str(home / "zoo.cfg"))

    def listens(self) -> bool:
        assert self.server.is_running, self.server.log_file.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.number)) == 0

    def cipher(self, certificate: Path | None, version: ssl.TLSVersion = TLS_1_2) -> str | None:
        """Connect, and return the negotiated cipher, or None if the connection is refused."""
        context = self.authority.client_context(certificate)
        context.minimum_version = context.maximum_version = version
        with socket.create_connection(("127.0.0.1", self.number), DEADLINE_S) as plain:
            try:
                with context.wrap_socket(plain, server_hostname="127.0.0.1") as secure:
                    agreed = secure.cipher()
                    if self._request:  # TLS 1.3 refuses a certificate only after the handshake.
                        secure.sendall(self._request)
                        if not secure.recv(100):
                            return None
            except ssl.SSLError, ConnectionError:
                return None
        return agreed and agreed[0]


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Callable[..., Port]]:
    ports: list[Port] = []

    def open_one(kind: str, *more: str) -> Port:
        ports.append(Port(tmp_path, kind, *more))
        ports[-1].server.launch()
        wait_until(ports[-1].listens)
        return ports[-1]

    yield open_one
    for port in ports:
        port.server.close()


@pytest.mark.parametrize("kind", PORTS)
def test_only_the_named_protocol_is_spoken(opened: Callable[..., Port], kind: str) -> None:
    port = opened(kind, f"{PORTS[kind][0]}.enabledProtocols=TLSv1.3")
    assert port.cipher(port.authority.server_file, TLS_1_3) is not None
    assert port.cipher(port.authority.server_file, TLS_1_2) is None


@pytest.mark.parametrize("kind", PORTS)
def test_only_the_named_ciphers_are_used(opened: Callable[..., Port], kind: str) -> None:
    """Both sides would prefer AES-256."""
    port = opened(kind, f"{PORTS[kind][0]}.ciphersuites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")
    assert port.cipher(port.authority.server_file, TLS_1_3) == "TLS_AES_128_GCM_SHA256"
    assert port.cipher(port.authority.server_file, TLS_1_2) == "ECDHE-ECDSA-AES128-GCM-SHA256"


@pytest.mark.parametrize(
    ("kind", "lines", "let_in"),
    [
        ("clients", "", "trusted"),
        ("clients", "ssl.clientAuth=want", "trusted nobody"),
        ("clients", "ssl.clientAuth=none", "trusted nobody stranger"),
        ("servers", "ssl.quorum.clientAuth=none", "trusted"),
        ("admin", "", "trusted nobody"),
        ("admin", "admin.needClientAuth=true", "trusted"),
        ("admin as in ZooKeeper", "admin.needClientAuth=true", "trusted"),
        ("metrics", "", "trusted"),
        ("metrics", "metricsProvider.httpPort={port}", "trusted"),
        ("metrics", "metricsProvider.ssl.want.client.auth=false", "trusted"),
        ("metrics", "metricsProvider.ssl.need.client.auth=false", "trusted nobody"),
        (
            "metrics",
            "metricsProvider.ssl.need.client.auth=false metricsProvider.ssl.want.client.auth=false",
            "trusted nobody stranger",
        ),
    ],
)
def test_the_settings_say_who_must_show_a_certificate(
    opened: Callable[..., Port], tmp_path: Path, kind: str, lines: str, let_in: str
) -> None:
    port = opened(kind, *lines.split())
    callers = {
        "trusted": port.authority.server_file,
        "nobody": None,
        "stranger": Authority(tmp_path / "other").server_file,
    }
    assert [name for name, certificate in callers.items() if port.cipher(certificate)] == let_in.split()


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("need.client.auth=true", "need.client.auth=true needs metricsProvider.ssl.trustStore.location"),
        ("ciphersuites=strong", "metricsProvider.ssl.ciphersuites=strong: OpenSSL has none of them"),
        ("trustStore.location=/no/such.pem", "metricsProvider.ssl.trustStore.location=/no/such.pem"),
    ],
)
def test_a_server_whose_metrics_cannot_be_protected_does_not_start(tmp_path: Path, line: str, said: str) -> None:
    lines = ["httpsPort=0", f"ssl.keyStore.location={Authority(tmp_path).server_file}", f"ssl.{line}"]
    (tmp_path / "zoo.cfg").write_text("".join(f"metricsProvider.{each}\n" for each in lines))
    ended = run_zkstore("serve", "--client-port", "0", "--data-dir", str(tmp_path / "data"), str(tmp_path / "zoo.cfg"))
    assert ended.returncode != 0
    assert said in ended.stderr
    assert "Traceback" not in ended.stderr
