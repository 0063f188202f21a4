"""Translates the variables of the official, Bitnami and Confluent container images, and of Java, into settings.

The table `VARIABLES` defines them all. An empty variable counts as unset. An unknown name gets a warning that omits its
value, or is refused if it looks like a security setting. `precedence` decides which source wins.

- A `ZOO_*` variable and `JVMFLAGS` may be given as `NAME_FILE`, the path of a file that holds the value.
- Many clients also use `ZOOKEEPER_*` variables. So these apply only if one of them sets a client port, which
  Confluent's image requires.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, MutableMapping
from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple
lazy import difflib

from zkstore.common import decoding, file_status
from zkstore.errors import ConfigError
from zkstore.server.config import settings, sources, validation
from zkstore.server.config.config import DEFAULT_CLIENT_PORT
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.unsupported_settings import OFF
from zkstore.server.config.value_cleanup import split_words

ZOO: Final = "ZOO_"
CONFLUENT: Final = "ZOOKEEPER_"

DEFAULT_HTTP_HOST: Final = "IN_ZKSTORE_IMAGE_HTTP_HOST"
"""The start script of zkstore's image sets this variable to a default that every source of settings overrides."""
DEFAULT_HTTP_HOST_LABEL: Final = "the image's admin.serverAddress"


class Kind(Enum):
    """How a variable is read."""

    VALUE = auto()  # The value is used as it is.
    OLD_PORT = auto()  # Like VALUE, but ignored if ZOO_SERVERS has client ports.
    SWITCH = auto()  # With yes, true or 1, the row's `key=value` applies. Other rows may depend on the switch.
    USERS = auto()  # User names, which are paired with PASSWORDS.
    PASSWORDS = auto()
    SERVERS = auto()  # `server.1=zk1:2888:3888;2181 ...`, or Bitnami's `zk1:2888:3888,...` or `zk1:2888:3888::1,...`
    LIST = auto()  # Items for `setting.1`, `setting.2` and so on, unless they are already numbered.
    ANY_SETTING = auto()  # The rest of the name is the key: ZOO_CFG_a_b is `a.b`.
    SETTINGS = auto()  # `key=value` items, separated by whitespace.
    CONFIG_FILE = auto()  # The location of the zoo.cfg; see `config_file`.
    JAVA_OPTIONS = auto()  # JVM options with `-Dkey=value`. `java_options` reads this kind and the next four.
    KAFKA_OPTIONS = auto()  # JVM options, read only in Confluent's image or with Kafka's zookeeper.properties.
    SCRIPT = auto()  # A shell script beside the zoo.cfg, which assigns JAVA_OPTIONS variables or ZOO_LOG4J_PROP.
    LOGBACK = auto()  # A logging configuration beside the zoo.cfg. Only the log level is used.
    LOG4J = auto()
    IGNORED = auto()  # It sets up Java, log files, clients or the image itself.


class Variable(NamedTuple):
    """One row of the table.

    Attributes:
        setting: the zoo.cfg key that it sets.
        needs: a switch that must be on for the variable to apply.
        default: its value if it is not set. Turning off a switch that is on by default sets the switch's key to false.
        preset: the value that the official image always sets, which therefore does not show the user's intent.
    """

    name: str
    setting: str = ""
    kind: Kind = Kind.VALUE
    needs: str = ""
    default: str = ""
    preset: str | None = None


_TLS: Final = "ZOO_TLS_CLIENT_ENABLE"
_QUORUM_TLS: Final = "ZOO_TLS_QUORUM_ENABLE"
_ADMIN: Final = "ZOO_ENABLE_ADMIN_SERVER"
_METRICS: Final = "ZOO_ENABLE_PROMETHEUS_METRICS"

PROTECTING_SWITCHES: Final = {
    "ZOO_ENABLE_AUTH": "sessionRequireClientSASLAuth",
    "ZOO_ENABLE_QUORUM_AUTH": "quorum.auth.enableSasl",
    _TLS: "secureClientPort",
    _QUORUM_TLS: "sslQuorum",
}
"""The switches that ask for logins or for TLS, and the settings that do so in a zoo.cfg."""

_LOGIN_OR_TLS_FIELDS: Final = ("require_sasl", "enforce_auth", "ensemble_proof", "quorum_tls", "secure_client_port")
_PROTECTIVE_PARTS: Final = ("_TLS", "_SSL", "_AUTH", "_SERVER_USERS")  # of the names in `VARIABLES`
_YES: Final = ("yes", "true", "1")
_NO: Final = (*OFF, "0", "off", "n", "f", "none", "disabled")

# If two rows set the same key, the later one wins.
VARIABLES: Final = (
    # The official image and Bitnami's.
    Variable("ZOO_PORT", "clientPort", Kind.OLD_PORT),
    Variable("ZOO_DATA_DIR", "dataDir", preset="/data"),
    Variable("ZOO_DATA_LOG_DIR", "dataLogDir", preset="/datalog"),
    Variable("ZOO_TICK_TIME", "tickTime", preset="2000"),
    Variable("ZOO_INIT_LIMIT", "initLimit", preset="5"),
    Variable("ZOO_SYNC_LIMIT", "syncLimit", preset="2"),
    Variable("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns", preset="60"),
    Variable("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
    Variable("ZOO_LOG4J_PROP", "zkstore.logLevel"),
    # Bitnami's image, on which most Kubernetes charts build.
    Variable("ZOO_SERVER_ID", "zkstore.myId"),
    Variable("ZOO_PORT_NUMBER", "clientPort"),
    Variable("ZOO_PEER_TYPE", "peerType"),
    Variable("ZOO_MAX_CNXNS", "maxCnxns"),
    Variable("ZOO_MAX_SESSION_TIMEOUT", "maxSessionTimeout"),
    Variable("ZOO_PRE_ALLOC_SIZE", "preAllocSize"),
    Variable("ZOO_SNAPCOUNT", "snapCount"),
    Variable("ZOO_AUTOPURGE_INTERVAL", "autopurge.purgeInterval"),
    Variable("ZOO_AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount"),
    Variable("ZOO_FIPS_MODE", "fips-mode"),
    Variable("ZOO_LOG_LEVEL", "zkstore.logLevel"),
    # The official image.
    Variable("ZOO_MY_ID", "zkstore.myId"),
    Variable("ZOO_AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval", preset="0"),
    Variable("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount", preset="3"),
    Variable("ZOO_STANDALONE_ENABLED", "standaloneEnabled", preset="true"),
    Variable("ZOO_ADMINSERVER_ENABLED", "admin.enableServer", preset="true"),
    # Bitnami's switches, and what depends on them.
    Variable("ZOO_RECONFIG_ENABLED", "reconfigEnabled=true", Kind.SWITCH),
    Variable("ZOO_DATADIR_AUTOCREATE_DISABLE", "datadir.autocreate=false", Kind.SWITCH),
    Variable("ZOO_LISTEN_ALLIPS_ENABLED", "quorumListenOnAllIPs=true", Kind.SWITCH),
    Variable("ZOO_ENABLE_ADMIN_SERVER", "admin.enableServer=true", Kind.SWITCH, default="yes"),
    Variable("ZOO_ENABLE_PROMETHEUS_METRICS", "metricsProvider.className=PrometheusMetricsProvider", Kind.SWITCH),
    Variable("ZOO_ENABLE_AUTH", "sessionRequireClientSASLAuth=true", Kind.SWITCH),
    Variable("ZOO_ENABLE_QUORUM_AUTH", "quorum.auth.enableSasl=true", Kind.SWITCH),
    Variable("ZOO_TLS_QUORUM_ENABLE", "sslQuorum=true", Kind.SWITCH),
    Variable("ZOO_TLS_CLIENT_ENABLE", kind=Kind.SWITCH),
    Variable("ZOO_TLS_PORT_NUMBER", "secureClientPort", needs=_TLS, default="3181"),
    Variable("ZOO_TLS_CLIENT_KEYSTORE_FILE", "ssl.keyStore.location", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_KEYSTORE_PASSWORD", "ssl.keyStore.password", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_KEYSTORE_TYPE", "ssl.keyStore.type", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_TRUSTSTORE_FILE", "ssl.trustStore.location", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_TRUSTSTORE_TYPE", "ssl.trustStore.type", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD", "ssl.trustStore.password", needs=_TLS),
    Variable("ZOO_TLS_CLIENT_AUTH", "ssl.clientAuth", needs=_TLS),
    Variable("ZOO_TLS_QUORUM_KEYSTORE_FILE", "ssl.quorum.keyStore.location", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_KEYSTORE_PASSWORD", "ssl.quorum.keyStore.password", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_KEYSTORE_TYPE", "ssl.quorum.keyStore.type", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_TRUSTSTORE_FILE", "ssl.quorum.trustStore.location", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_TRUSTSTORE_TYPE", "ssl.quorum.trustStore.type", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_TRUSTSTORE_PASSWORD", "ssl.quorum.trustStore.password", needs=_QUORUM_TLS),
    Variable("ZOO_TLS_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth", needs=_QUORUM_TLS),
    Variable("ZOO_ADMIN_SERVER_ADDRESS", "admin.serverAddress", needs=_ADMIN),
    Variable("ZOO_ADMIN_SERVER_PORT_NUMBER", "admin.serverPort", needs=_ADMIN),
    Variable("ZOO_PROMETHEUS_METRICS_PORT_NUMBER", "metricsProvider.httpPort", needs=_METRICS),
    Variable("ZOO_SERVER_USERS", "zkstore.saslPasswords", Kind.USERS, needs="ZOO_ENABLE_AUTH"),
    Variable("ZOO_SERVER_PASSWORDS", "zkstore.saslPasswords", Kind.PASSWORDS, needs="ZOO_ENABLE_AUTH"),
    # Servers, any other setting, and the zoo.cfg.
    Variable("ZOO_SERVERS", "server", Kind.SERVERS),
    Variable("ZOO_CFG_", kind=Kind.ANY_SETTING),
    Variable("ZOO_CFG_EXTRA", kind=Kind.SETTINGS),
    *(Variable(name, kind=Kind.CONFIG_FILE) for name in ("ZOO_CONF_DIR", "ZOOCFGDIR", "ZOOCFG")),
    # Confluent's image. That image misspells OCSP as OCPS.
    Variable("ZOOKEEPER_CLIENT_PORT", "clientPort"),
    Variable("ZOOKEEPER_CLIENT_PORT_ADDRESS", "clientPortAddress"),
    Variable("ZOOKEEPER_SECURE_CLIENT_PORT", "secureClientPort"),
    Variable("ZOOKEEPER_CLIENT_PORT_UNIFICATION", "client.portUnification"),
    Variable("ZOOKEEPER_SERVER_ID", "zkstore.myId"),
    Variable("ZOOKEEPER_TICK_TIME", "tickTime"),
    Variable("ZOOKEEPER_INIT_LIMIT", "initLimit"),
    Variable("ZOOKEEPER_SYNC_LIMIT", "syncLimit"),
    Variable("ZOOKEEPER_MIN_SESSION_TIMEOUT", "minSessionTimeout"),
    Variable("ZOOKEEPER_MAX_SESSION_TIMEOUT", "maxSessionTimeout"),
    Variable("ZOOKEEPER_MAX_CLIENT_CNXNS", "maxClientCnxns"),
    Variable("ZOOKEEPER_GLOBAL_OUTSTANDING_LIMIT", "globalOutstandingLimit"),
    Variable("ZOOKEEPER_JUTE_MAX_BUFFER", "jute.maxbuffer"),
    Variable("ZOOKEEPER_SNAP_COUNT", "snapCount"),
    Variable("ZOOKEEPER_PRE_ALLOC_SIZE", "preAllocSize"),
    Variable("ZOOKEEPER_AUTOPURGE_SNAP_RETAIN_COUNT", "autopurge.snapRetainCount"),
    Variable("ZOOKEEPER_AUTOPURGE_PURGE_INTERVAL", "autopurge.purgeInterval"),
    Variable("ZOOKEEPER_FSYNC_WARNING_THRESHOLDMS", "fsync.warningthresholdms"),
    Variable("ZOOKEEPER_FORCE_SYNC", "forceSync"),
    Variable("ZOOKEEPER_SYNC_ENABLED", "syncEnabled"),
    Variable("ZOOKEEPER_SKIP_ACL", "skipACL"),
    Variable("ZOOKEEPER_ELECTION_ALG", "electionAlg"),
    Variable("ZOOKEEPER_LEADER_SERVES", "leaderServes"),
    Variable("ZOOKEEPER_CNX_TIMEOUT", "cnxTimeout"),
    Variable("ZOOKEEPER_QUORUM_LISTEN_ON_ALL_IPS", "quorumListenOnAllIPs"),
    Variable("ZOOKEEPER_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
    Variable("ZOOKEEPER_AUTH_PROVIDER_X509", "authProvider.x509"),
    Variable("ZOOKEEPER_AUTH_PROVIDER_SASL", "authProvider.sasl"),
    Variable("ZOOKEEPER_X509_AUTHENTICATION_PROVIDER_SUPER_USER", "X509AuthenticationProvider.superUser"),
    Variable("ZOOKEEPER_SERVER_CNXN_FACTORY", "serverCnxnFactory"),
    Variable("ZOOKEEPER_SSL_AUTH_PROVIDER", "ssl.authProvider"),
    Variable("ZOOKEEPER_SSL_QUORUM", "sslQuorum"),
    Variable("ZOOKEEPER_ADMIN_ENABLE_SERVER", "admin.enableServer"),
    Variable("ZOOKEEPER_ADMIN_SERVER_ADDRESS", "admin.serverAddress"),
    Variable("ZOOKEEPER_ADMIN_SERVER_PORT", "admin.serverPort"),
    Variable("ZOOKEEPER_ADMIN_IDLE_TIMEOUT", "admin.idleTimeout"),
    Variable("ZOOKEEPER_ADMIN_COMMAND_URL", "admin.commandURL"),
    Variable("ZOOKEEPER_LOG4J_ROOT_LOGLEVEL", "zkstore.logLevel"),
    Variable("ZOOKEEPER_SSL_CLIENT_AUTH", "ssl.clientAuth"),
    Variable("ZOOKEEPER_SSL_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth"),
    Variable("ZOOKEEPER_SSL_KEYSTORE_LOCATION", "ssl.keyStore.location"),
    Variable("ZOOKEEPER_SSL_QUORUM_KEYSTORE_LOCATION", "ssl.quorum.keyStore.location"),
    Variable("ZOOKEEPER_SSL_KEYSTORE_PASSWORD", "ssl.keyStore.password"),
    Variable("ZOOKEEPER_SSL_QUORUM_KEYSTORE_PASSWORD", "ssl.quorum.keyStore.password"),
    Variable("ZOOKEEPER_SSL_KEYSTORE_TYPE", "ssl.keyStore.type"),
    Variable("ZOOKEEPER_SSL_QUORUM_KEYSTORE_TYPE", "ssl.quorum.keyStore.type"),
    Variable("ZOOKEEPER_SSL_TRUSTSTORE_LOCATION", "ssl.trustStore.location"),
    Variable("ZOOKEEPER_SSL_QUORUM_TRUSTSTORE_LOCATION", "ssl.quorum.trustStore.location"),
    Variable("ZOOKEEPER_SSL_TRUSTSTORE_PASSWORD", "ssl.trustStore.password"),
    Variable("ZOOKEEPER_SSL_QUORUM_TRUSTSTORE_PASSWORD", "ssl.quorum.trustStore.password"),
    Variable("ZOOKEEPER_SSL_TRUSTSTORE_TYPE", "ssl.trustStore.type"),
    Variable("ZOOKEEPER_SSL_QUORUM_TRUSTSTORE_TYPE", "ssl.quorum.trustStore.type"),
    Variable("ZOOKEEPER_SSL_ENABLED_PROTOCOLS", "ssl.enabledProtocols"),
    Variable("ZOOKEEPER_SSL_QUORUM_ENABLED_PROTOCOLS", "ssl.quorum.enabledProtocols"),
    Variable("ZOOKEEPER_SSL_CIPHER_SUITES", "ssl.ciphersuites"),
    Variable("ZOOKEEPER_SSL_QUORUM_CIPHER_SUITES", "ssl.quorum.ciphersuites"),
    Variable("ZOOKEEPER_SSL_CONTEXT_SUPPLIER_CLASS", "ssl.context.supplier.class"),
    Variable("ZOOKEEPER_SSL_QUORUM_CONTEXT_SUPPLIER_CLASS", "ssl.quorum.context.supplier.class"),
    Variable("ZOOKEEPER_SSL_HOSTNAME_VERIFICATION", "ssl.hostnameVerification"),
    Variable("ZOOKEEPER_SSL_QUORUM_HOSTNAME_VERIFICATION", "ssl.quorum.hostnameVerification"),
    Variable("ZOOKEEPER_SSL_CRL", "ssl.crl"),
    Variable("ZOOKEEPER_SSL_QUORUM_CRL", "ssl.quorum.crl"),
    Variable("ZOOKEEPER_SSL_OCPS", "ssl.ocsp"),
    Variable("ZOOKEEPER_SSL_QUORUM_OCPS", "ssl.quorum.ocsp"),
    Variable("ZOOKEEPER_SSL_HANDSHAKE_DETECTION_TIMEOUT_MILLIS", "ssl.handshakeDetectionTimeoutMillis"),
    Variable("ZOOKEEPER_SSL_QUORUM_HANDSHAKE_DETECTION_TIMEOUT_MILLIS", "ssl.quorum.handshakeDetectionTimeoutMillis"),
    Variable("ZOOKEEPER_SERVERS", "server", Kind.LIST),
    Variable("ZOOKEEPER_GROUPS", "group", Kind.LIST),
    Variable("ZOOKEEPER_WEIGHTS", "weight", Kind.LIST),
    # Java, and the scripts that start ZooKeeper or Kafka. The file `environment` is Debian's.
    Variable("JAVA_TOOL_OPTIONS", kind=Kind.JAVA_OPTIONS),
    Variable("JDK_JAVA_OPTIONS", kind=Kind.JAVA_OPTIONS),
    Variable("JAVA_OPTS", kind=Kind.JAVA_OPTIONS),
    Variable("SERVER_JVMFLAGS", kind=Kind.JAVA_OPTIONS),
    Variable("JVMFLAGS", kind=Kind.JAVA_OPTIONS),
    Variable("_JAVA_OPTIONS", kind=Kind.JAVA_OPTIONS),
    Variable("KAFKA_HEAP_OPTS", kind=Kind.KAFKA_OPTIONS),
    Variable("KAFKA_JVM_PERFORMANCE_OPTS", kind=Kind.KAFKA_OPTIONS),
    Variable("KAFKA_JMX_OPTS", kind=Kind.KAFKA_OPTIONS),
    Variable("KAFKA_LOG4J_OPTS", kind=Kind.KAFKA_OPTIONS),
    Variable("KAFKA_OPTS", kind=Kind.KAFKA_OPTIONS),
    Variable("EXTRA_ARGS", kind=Kind.KAFKA_OPTIONS),
    Variable("environment", kind=Kind.SCRIPT),
    Variable("zookeeper-env.sh", kind=Kind.SCRIPT),
    Variable("java.env", kind=Kind.SCRIPT),
    Variable("log4j.properties", "zkstore.logLevel", Kind.LOG4J),
    Variable("logback.xml", "zkstore.logLevel", Kind.LOGBACK),
    *(
        Variable(name, kind=Kind.IGNORED)
        for name in (
            {"ZOO_CONF_FILE", "ZOO_DEFAULT_CONF_DIR", "ZOO_BASE_DIR", "ZOO_VOLUME_DIR", "ZOO_BIN_DIR", "ZOO_LOG_DIR"}
            | {"ZOO_LOG_FILE", "ZOO_HEAP_SIZE", "ZOO_HC_TIMEOUT", "ZOO_USER", "ZOO_DAEMON_USER", "ZOO_DAEMON_GROUP"}
            | {"ZOO_NOEXEC", "ZOO_CLIENT_USER", "ZOO_CLIENT_PASSWORD", "ZOO_QUORUM_LEARNER_USER"}
            | {"ZOO_QUORUM_LEARNER_PASSWORD", "ZOO_QUORUM_SERVER_USERS", "ZOO_QUORUM_SERVER_PASSWORDS"}
            | {"ZOOKEEPER_TRACE_FILE", "ZOOKEEPER_CLIENT_CNXN_SOCKET", "ZOOKEEPER_SERVER_CNXN_SOCKET"}
            | {"ZOOKEEPER_LOG4J_LOGGERS", "ZOOKEEPER_TOOLS_LOG4J_LOGLEVEL", "ZOOKEEPER_SASL_ENABLED"}
            | {"ZOOKEEPER_SSL_CLIENT_ENABLE"}
        )
    ),
)

DATA_DIRS: Final = {ZOO: "/bitnami/zookeeper/data", CONFLUENT: "/var/lib/zookeeper/data"}
"""The images' default data directories, by the prefix of their variables."""

IMAGE_CONF: Final = Path("/conf")
BITNAMI_CONF: Final = Path("/opt/bitnami/zookeeper/conf")
"""Where deployments for the official image, and for Bitnami's, mount their zoo.cfg."""

PRESETS: Final = {row.name: row.preset for row in VARIABLES if row.preset is not None}

_BESIDE_FILE: Final = ("zkstore.myId", "peerType", "zkstore.logLevel")
"""The only settings that an image takes from its variables once there is a zoo.cfg."""

_ROWS: Final = {row.name: row for row in VARIABLES}
_FILE: Final = "_FILE"
_NEVER_AS_FILE: Final = (Kind.OLD_PORT, Kind.ANY_SETTING, Kind.CONFIG_FILE, Kind.IGNORED)

_BETWEEN_SERVERS: Final = r"[,\s]+|;(?!\d+(?:[;,\s]|$))"
"""Matches a separator between servers, but not the semicolon before a client port."""

# The key of an item that has its own number, such as "server.2=".
_NUMBERED: Final = r"(?:server|group|weight)\.(\d+)="
# A comment, which is a whole line or follows whitespace.
_COMMENT: Final = r"(?m)^\s*#.*$|\s#.*$"
# Names such as ZOO_SERVICE_HOST, ZOO_SERVICE_PORT_CLIENT, ZOO_PORT_2181_TCP_ADDR and ZOO_ENV_LANG.
_SERVICE_LINK: Final = (
    r"(?s).+_SERVICE_HOST|.+_SERVICE_PORT(?:_.+)?|.+_PORT_\d+_(?:TCP|UDP|SCTP)(?:_(?:PROTO|PORT(?:_START|_END)?|ADDR))?"
    r"|.+_ENV_.+"
)


def names(kind: Kind) -> list[str]:
    """Return the names of all variables of one kind, in table order."""
    return [row.name for row in VARIABLES if row.kind is kind]


def resolve(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` with each NAME_FILE replaced by NAME, and without service links.

    A service link is a variable that Kubernetes or Docker sets to describe another service. Raises ConfigError if the
    file in a NAME_FILE cannot be read.
    """
    resolved = {name: value for name, value in environ.items() if not _is_service_link(name, value)}
    for name, row in _ROWS.items():
        may_be_file = name == "JVMFLAGS" or (name.startswith(ZOO) and row.kind not in _NEVER_AS_FILE)
        if not may_be_file:
            continue
        if path := _unquoted(resolved.pop(name + _FILE, "")):
            try:
                resolved[name] = decoding.read(Path(path)).strip()
            except OSError as error:
                raise ConfigError(
                    f"{name}{_FILE}={path}: cannot be read ({error.strerror}); name a file that holds {name}"
                ) from None
    return resolved


def _is_service_link(name: str, value: str) -> bool:
    """Whether Kubernetes or Docker set this for a service, like ZKSTORE_CLIENT_PORT=tcp://10.96.0.12:2181."""
    if name.endswith("_NAME"):  # Docker's --link sets ZOO_NAME=/container/alias.
        return re.fullmatch(r"/[^/]+/[^/]+", value) is not None
    return bool(re.fullmatch(_SERVICE_LINK, name) or re.match(r"(?i)(?:tcp|udp|sctp)://", value))


def is_confluent(environ: Mapping[str, str]) -> bool:
    """Whether the `ZOOKEEPER_*` variables are meant for this server."""
    return bool(environ.get("ZOOKEEPER_CLIENT_PORT") or environ.get("ZOOKEEPER_SECURE_CLIENT_PORT"))


# --- from variables to settings ---------------------------------------------------------------------


def read_zoo(environ: Mapping[str, str]) -> list[RawSetting]:
    """Translate the `ZOO_*` variables into settings. Raises ConfigError."""
    given = _read(ZOO, {name: value.strip() for name, value in environ.items()})
    keys = {each.key.partition(".")[0] for each in given}
    if "secureClientPort" in keys and not keys & {"clientPort", "server"}:
        # A zoo.cfg with only a TLS port opens no plain port, but the images do.
        given.insert(0, RawSetting("clientPort", str(DEFAULT_CLIENT_PORT), "the image's clientPort"))
    return given


def read_confluent(environ: Mapping[str, str]) -> list[RawSetting]:
    """Translate the `ZOOKEEPER_*` variables into settings."""
    return _read(CONFLUENT, environ) if is_confluent(environ) else []


def _read(prefix: str, environ: Mapping[str, str]) -> list[RawSetting]:
    rows = (row for row in VARIABLES if row.name.startswith(prefix) and (not row.needs or _is_on(row.needs, environ)))
    return [given for row in rows for given in _read_row(row, environ)]


def _read_row(row: Variable, environ: Mapping[str, str]) -> Iterator[RawSetting]:
    value = environ.get(row.name, "")
    match row.kind:
        case Kind.VALUE if value or row.default:
            yield sources.variable(row.setting, value or row.default, row.name)
        case Kind.OLD_PORT if value and ";" not in environ.get("ZOO_SERVERS", ""):
            yield sources.variable(row.setting, value, row.name)
        case Kind.SWITCH if row.setting and _unquoted(value):
            key, _, when_on = row.setting.partition("=")
            if _is_on(row.name, environ):
                yield RawSetting(key, when_on, row.name)
            elif row.default:
                yield RawSetting(key, "false", row.name)
        case Kind.USERS:
            yield from _users(row, environ)
        case Kind.SERVERS:
            yield from _servers(value, environ)
        case Kind.LIST:
            yield from _numbered_items(row, value)
        case Kind.ANY_SETTING:
            for name, text in environ.items():
                if name.startswith(row.name) and name not in names(Kind.SETTINGS) and text:
                    key = name.removeprefix(row.name)  # Some keys have underscores of their own.
                    yield sources.variable(key if settings.find(key) else key.replace("_", "."), text, name)
        case Kind.SETTINGS if value:
            # The official image does not recognize comments, so it would apply a commented-out setting.
            if any("=" in comment for comment in re.findall(_COMMENT, value)):
                raise ConfigError(
                    f"{row.name}: a setting stands after a #, where the image would take it; remove the whole comment"
                )
            yield from _items(row.name, re.sub(_COMMENT, "", value))


def _numbered_items(row: Variable, value: str) -> Iterator[RawSetting]:
    """Yield a setting for each item of a list. An item without a number of its own is numbered by its position."""
    separator = _BETWEEN_SERVERS if row.setting == "server" else r"[,;\s]+"
    items = re.split(separator, value.strip("\"' "))
    for position, item in enumerate(filter(None, items), 1):
        label = f"{row.name}: {item}"
        if numbered := re.match(_NUMBERED, item):
            yield RawSetting(f"{row.setting}.{numbered[1]}", item[numbered.end() :], label)
        else:
            yield RawSetting(f"{row.setting}.{position}", item, label)


def _is_on(switch: str, environ: Mapping[str, str]) -> bool:
    value = (_unquoted(environ.get(switch, "")) or _ROWS[switch].default).lower()
    # An unclear value must not turn a protection off silently. A comment may follow a "no".
    if switch in PROTECTING_SWITCHES and value not in _YES and _unquoted(value.partition("#")[0]) not in _NO:
        raise ConfigError(f"{switch}={environ[switch]}: give yes or no")
    return value in _YES


def asks_for_login_or_tls(given: RawSetting) -> bool:
    """Whether `given` asks for logins or for TLS."""
    return validation.field_of(given) in _LOGIN_OR_TLS_FIELDS and given.value.lower() not in _NO


def _unquoted(text: str) -> str:
    """Strip the quotes that an env file may leave around a value."""
    return text.strip().strip("\"'").strip()


def _users(row: Variable, environ: Mapping[str, str]) -> Iterator[RawSetting]:
    [partner] = names(Kind.PASSWORDS)
    # Remove a pair of quotes around a whole list.
    lists = (re.sub(r"""(?s)^(["'])(.*)\1$""", r"\2", environ.get(name, "")) for name in (row.name, partner))
    users, passwords = (re.split(r"[;,\s]+", text) for text in lists)
    if len(users) != len(passwords):
        raise ConfigError(f"{row.name}: as many names are needed as {partner} has passwords, with commas between")
    if pairs := [f"{user}={password}" for user, password in zip(users, passwords, strict=True) if user and password]:
        yield RawSetting(row.setting, ",".join(pairs), row.name)


def _servers(text: str, environ: Mapping[str, str]) -> Iterator[RawSetting]:
    text = re.sub(r"[\\\"']", "", text)  # Leftover shell quoting; no host name has it.
    if not text and _unquoted(environ.get("ZOO_STANDALONE_ENABLED", "")).lower() == "false":
        text = "server.1=localhost:2888:3888;2181"  # the official image's default
    if "=" in text:
        # Whatever stands between two server.N items becomes a space.
        yield from _items("ZOO_SERVERS", re.sub(rf"[\s,;]+(?={_NUMBERED})", " ", text))
        return

    client_port = _unquoted(environ.get("ZOO_PORT_NUMBER", "")) or DEFAULT_CLIENT_PORT
    items = [item for item in re.split(_BETWEEN_SERVERS, text) if item]
    for count, item in enumerate(items, 1):
        # Bitnami's form is HOST:PORT:PORT[::ID]. Without an id, the item's position in the list is its id.
        address, _, number = item.partition("::")
        if address.count(":") < 2 or not (number or str(count)).isdecimal():
            raise ConfigError(
                f"ZOO_SERVERS: {item} is not a server line; give items like server.1=zk1:2888:3888;2181 between blanks"
            )
        if len(items) > 1:  # Bitnami's image runs a single server standalone.
            client_part = "" if ";" in address else f";{client_port}"
            yield RawSetting(f"server.{number or count}", address + client_part, f"ZOO_SERVERS: {item}")


def _items(variable: str, text: str) -> Iterator[RawSetting]:
    before = ""
    for item in split_words(re.sub(r"\s+=\s+", "=", text)):
        key, equals, value = item.partition("=")
        if not equals:
            what = f"what follows {before}" if before and validation.is_secret(before) else item
            raise ConfigError(f"{variable}: {what} is not a setting; give key=value items with blanks between them")
        before = key
        yield sources.variable(key, value, f"{variable}: {key}")


# --- names that are not in the table ----------------------------------------------------------------


def unknown_variable_warnings(environ: Mapping[str, str]) -> list[str]:
    """Return a warning for each unknown variable that has an image's prefix.

    Raises ConfigError if the variable looks like a security setting or a list of servers.
    """
    warnings = []
    for name, value in environ.items():
        if not value or name in _ROWS:
            continue
        if name.startswith(ZOO) and not name.startswith("ZOO_CFG_") and name.removesuffix(_FILE) not in _ROWS:
            # If a misspelt list of servers were ignored, each member would run standalone.
            # The pattern finds an address such as zk1:2888:3888.
            if re.search(r"[^\s:]:\d+:\d+", value):
                raise ConfigError(f"{name}={value}: no variable has this name; did you mean ZOO_SERVERS?")
            similar = _similar_variable(ZOO, name)
            _refuse_if_protective(name, value, similar)
            warnings.append(f"{name}: unknown variable, ignored{_hint(similar)}")
        elif name.startswith(CONFLUENT) and is_confluent(environ):
            similar = _similar_variable(CONFLUENT, name)
            _refuse_if_protective(name, value, similar)
            if similar:  # A name that resembles no known one probably belongs to a client.
                warnings.append(f"{name}: unknown variable, ignored{_hint(similar)}")
            elif field := _field_named(name.removeprefix(CONFLUENT)):
                warnings.append(f"{name}: ignored, as in Confluent's image; give {sources.PREFIX}{field.upper()}")
    return warnings


def _similar_variable(prefix: str, name: str) -> str:
    """Return the known variable of which `name` may be a misspelling, or ""."""
    # Suggest neither the bare prefix ZOO_CFG_, nor a ZOOKEEPER_* variable that has no effect.
    left_out = Kind.IGNORED if prefix == CONFLUENT else Kind.ANY_SETTING
    known = [row.name.removeprefix(prefix) for row in VARIABLES if row.name.startswith(prefix) and row.kind != left_out]
    close = difflib.get_close_matches(name.removeprefix(prefix), known, n=1, cutoff=0.8)
    return prefix + close[0] if close else ""


def _refuse_if_protective(name: str, value: str, similar: str) -> None:
    """Raise ConfigError if an unknown variable may ask for logins or TLS, since ignoring it would leave them off."""
    resembles_protection = any(part in similar for part in _PROTECTIVE_PARTS)
    is_off = value.strip("\"' ").lower() in OFF
    if (resembles_protection and not is_off) or validation.looks_like_security_switch(name, value):
        raise ConfigError(f"{name}: no variable has this name, and it may be meant to protect{_hint(similar)}")


def _hint(similar: str) -> str:
    return f"; did you mean {similar}?" if similar else ""


def _field_named(name: str) -> str:
    """Return the field of the setting whose key resembles `name`, as dataDir resembles DATA_DIR, or ""."""
    letters = re.sub("[._]", "", name).lower()
    return next((each.field for each in settings.SETTINGS if re.sub("[._]", "", each.key).lower() == letters), "")


# --- the zoo.cfg ------------------------------------------------------------------------------------


def find_mounted_configuration(environ: MutableMapping[str, str]) -> None:
    """In zkstore's image, point ZOO_CONF_DIR at Bitnami's directory if only that has a zoo.cfg."""
    is_unset = environ.get("ZOO_CONF_DIR") == str(IMAGE_CONF) and not sources.may_exist(IMAGE_CONF / "zoo.cfg")
    if is_unset and sources.may_exist(BITNAMI_CONF / "zoo.cfg"):
        environ["ZOO_CONF_DIR"] = str(BITNAMI_CONF)


def unread_script_warnings(environ: Mapping[str, str], path: Path | None) -> list[str]:
    """In zkstore's image, warn of each script that is mounted in Bitnami's directory without the file at `path`."""
    if environ.get("ZOO_CONF_DIR") != str(IMAGE_CONF) or (path is not None and path.parent == BITNAMI_CONF):
        return []
    return [
        f"{BITNAMI_CONF / name}: ignored, along with any login that it demands; mount it as {IMAGE_CONF / name}"
        for name in names(Kind.SCRIPT)
        if sources.may_exist(BITNAMI_CONF / name)
    ]


def config_directory(environ: Mapping[str, str]) -> Path | None:
    """Return the directory of the zoo.cfg: ZOO_CONF_DIR, or the ZOOCFGDIR of ZooKeeper's scripts."""
    directory = environ.get("ZOO_CONF_DIR") or _unquoted(environ.get("ZOOCFGDIR", ""))
    return Path(directory) if directory else None


def config_file(environ: Mapping[str, str], warnings: list[str]) -> Path | None:
    """Return `$ZOO_CONF_DIR/zoo.cfg` if it exists, or the file that ZOOCFG names.

    A missing zoo.cfg is normal, because the images generate it. A file with another name was chosen deliberately, so it
    must exist.
    """
    name = _unquoted(environ.get("ZOOCFG", ""))
    directory = config_directory(environ)
    if directory is None and not name.startswith("/"):
        if name:  # ZooKeeper's scripts would look in their own installation.
            warnings.append(f"ZOOCFG={name} is not read: ZOOCFGDIR does not say in which directory it is")
        return None

    path = (directory or Path()) / (name or "zoo.cfg")
    try:
        return path if path.name != "zoo.cfg" or file_status.is_symlink(path) or file_status.exists(path) else None
    except OSError:
        return path  # Reading the file will report the error.


def beside_file(
    given: list[RawSetting], path: Path, environ: Mapping[str, str], warnings: list[str]
) -> list[RawSetting]:
    """Return the `ZOO_*` settings that still apply when there is a configuration file at `path`.

    In an image, recognized by ZOO_CONF_DIR, the file disables most variables. Elsewhere, the variables that the user
    has set provide the values that the file omits.
    """
    set_by_user = [each for each in given if PRESETS.get(_variable_of(each)) != each.value]
    if not environ.get("ZOO_CONF_DIR"):
        return set_by_user

    ignored = dict.fromkeys(_variable_of(each) for each in set_by_user if each.key not in _BESIDE_FILE)
    if ignored:
        warnings.append(f"{', '.join(ignored)}: ignored, because {path} exists and overrides the image's variables")
    return [each for each in given if each.key in _BESIDE_FILE]


def _variable_of(given: RawSetting) -> str:
    """Return the name of the variable that a setting comes from."""
    return given.label.partition(":")[0]
