"""The Apache ZooKeeper ensemble that an operator has before the migration. A seed draws its settings."""

from collections.abc import Mapping
from random import Random
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from tests.authority import Authority, parts
from tests.provisioning.machines import Machine
from tests.waiting import DEADLINE_MS
from tools.harness.in_use.users import SUPER, User
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS

CONF: Final = "/etc/zookeeper/conf"
DATA_DIR: Final = "/var/lib/zookeeper"
LOG_DIR: Final = "/var/lib/zookeeper-log"
UNIT: Final = "/etc/systemd/system/zookeeper.service"
KEY_STORE: Final = "/etc/key.pem"
TRUST_STORE: Final = "/etc/trust.pem"
CLIENT_PORT: Final = 2181
TLS_PORT: Final = 2281
SASL_CLIENT: Final = User("carol", "pw-of-carol")
SASL_LEARNER: Final = User("learner", "pw-of-learner")
JARS: Final = [
    f"/usr/share/java/{name}.jar"
    for name in ("zookeeper", "slf4j-simple", "netty-codec", "netty-resolver", "netty-transport-native-unix-common")
]

_START_SCRIPT: Final = f"""\
. {CONF}/java.env
exec java {" ".join(FAST_START_JAVA_OPTIONS)} -Xmx128m -cp {":".join(JARS)} $SERVER_JVMFLAGS \\
    -Dorg.slf4j.simpleLogger.defaultLogLevel=warn org.apache.zookeeper.server.quorum.QuorumPeerMain {CONF}/zoo.cfg
"""
_UNIT_TEXT: Final = """\
[Service]
User=zookeeper
ExecStart=/bin/sh /opt/start-zookeeper
Restart=always
{environment}
[Install]
WantedBy=multi-user.target
"""


class Settings(NamedTuple):
    """What differs between ensembles.

    Attributes:
        server_lines: "plain"; "wildcard", where each server names itself 0.0.0.0; "client ports"; or "dynamic", with
            client ports in a dynamicConfigFile.
        has_options_in_unit: the Java options are in the service unit, and not in java.env.
    """

    voters: int
    server_lines: str
    has_quorum_tls: bool
    has_client_tls: bool
    has_quorum_sasl: bool
    has_client_sasl: bool
    has_local_sessions: bool
    has_raised_limits: bool
    has_log_dir: bool
    has_super: bool
    has_options_in_unit: bool

    @classmethod
    def draw(cls, rng: Random) -> Settings:
        return cls(
            voters=rng.choice([3, 3, 5]),
            server_lines=rng.choice(["plain", "wildcard", "client ports", "dynamic"]),
            **{name: rng.random() < 0.4 for name in cls._fields if name.startswith("has_")},
        )

    @property
    def hosts(self) -> list[str]:
        return [f"zk{number}" for number in range(1, self.voters + 1)]

    @property
    def lists_client_ports(self) -> bool:
        return self.server_lines in ("client ports", "dynamic")


def as_lines(entries: Mapping[str, object]) -> str:
    return "".join(f"{key}={value}\n" for key, value in entries.items())


def give_certificate(machine: Machine, authority: Authority) -> None:
    """Write a machine's key store and trust store. Java reads a PEM key only as PKCS #8."""
    key, certificates = parts(authority.server(machine.name, machine.name, machine.address).read_bytes())
    key = load_pem_private_key(key, None).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    machine.write({KEY_STORE: (key + certificates).decode(), TRUST_STORE: authority.ca_file.read_text()})


def install(machine: Machine, settings: Settings) -> None:
    """Start one server as a service, and let the operator log in as root."""
    options = " ".join(f"-D{key}={value}" for key, value in _java_options(settings).items())
    environment = f'Environment="SERVER_JVMFLAGS={options}"' if settings.has_options_in_unit else ""
    files = {
        f"{CONF}/zoo.cfg": as_lines(_entries(settings)),
        f"{CONF}/java.env": "" if settings.has_options_in_unit else f'export SERVER_JVMFLAGS="{options}"\n',
        f"{CONF}/jaas.conf": _jaas(settings),
        f"{DATA_DIR}/myid": machine.name.removeprefix("zk"),
        "/opt/start-zookeeper": _START_SCRIPT,
        UNIT: _UNIT_TEXT.format(environment=environment),
    }
    server_lines = as_lines(_server_lines(settings, machine.name))
    if settings.server_lines == "dynamic":
        files[f"{CONF}/zoo.cfg.dynamic"] = server_lines
    else:
        files[f"{CONF}/zoo.cfg"] += server_lines
    machine.write(files)
    machine.run(
        f"""
        sed -i s/127.0.1.1/{machine.address}/ /etc/hosts  # ZooKeeper tells its peers to dial this address.
        usermod --password '*' root
        install -D -m 600 .ssh/authorized_keys /root/.ssh/authorized_keys
        mkdir {LOG_DIR}
        chown -R zookeeper {CONF}/ {DATA_DIR} {LOG_DIR}
        systemctl enable --now zookeeper""",
        "root",
    )


def _entries(settings: Settings) -> dict[str, object]:
    entries: dict[str, object] = {
        "tickTime": 2000,
        "initLimit": 10,
        "syncLimit": 5,
        "dataDir": DATA_DIR,
        "maxSessionTimeout": DEADLINE_MS,
        "preAllocSize": 64,
        "admin.enableServer": "false",
        "leader.maxTimeToWaitForEpoch": 2000,
    }
    if not settings.lists_client_ports:
        entries["clientPort"] = CLIENT_PORT
    if settings.server_lines == "dynamic":
        entries |= {"reconfigEnabled": "true", "dynamicConfigFile": f"{CONF}/zoo.cfg.dynamic"}
    if settings.has_quorum_tls:
        entries |= {"sslQuorum": "true", **_stores("ssl.quorum")}
    if settings.has_client_tls:
        entries |= {"secureClientPort": TLS_PORT, **_stores("ssl")}
        entries["serverCnxnFactory"] = "org.apache.zookeeper.server.NettyServerCnxnFactory"
    if settings.has_quorum_sasl:
        entries |= {f"quorum.auth.{key}": "true" for key in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")}
    if settings.has_client_sasl:
        entries["authProvider.1"] = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    if settings.has_local_sessions:
        entries |= {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
    if settings.has_raised_limits:
        entries["maxClientCnxns"] = 0
    if settings.has_log_dir:
        entries["dataLogDir"] = LOG_DIR
    return entries


def _stores(prefix: str) -> dict[str, str]:
    return {f"{prefix}.keyStore.location": KEY_STORE, f"{prefix}.trustStore.location": TRUST_STORE}


def _server_lines(settings: Settings, own_host: str) -> dict[str, str]:
    lines = {}
    for number, host in enumerate(settings.hosts, 1):
        named = "0.0.0.0" if settings.server_lines == "wildcard" and host == own_host else host
        lines[f"server.{number}"] = f"{named}:2888:3888" + (f";{CLIENT_PORT}" if settings.lists_client_ports else "")
    return lines


def _java_options(settings: Settings) -> dict[str, object]:
    options: dict[str, object] = {"zookeeper.jmx.log4j.disable": "true"}
    if settings.has_quorum_sasl or settings.has_client_sasl:
        options["java.security.auth.login.config"] = f"{CONF}/jaas.conf"
    if settings.has_raised_limits:
        options["jute.maxbuffer"] = 4_000_000
    if settings.has_super:
        options["zookeeper.DigestAuthenticationProvider.superDigest"] = SUPER.digest
    return options


def _jaas(settings: Settings) -> str:
    sections = {}
    if settings.has_client_sasl:
        sections["Server"] = f'user_{SASL_CLIENT.name}="{SASL_CLIENT.password}"'
    if settings.has_quorum_sasl:
        sections["QuorumServer"] = f'user_{SASL_LEARNER.name}="{SASL_LEARNER.password}"'
        sections["QuorumLearner"] = f'username="{SASL_LEARNER.name}" password="{SASL_LEARNER.password}"'
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    return "".join(f"{name} {{\n  {module} required\n  {options};\n}};\n" for name, options in sections.items())
