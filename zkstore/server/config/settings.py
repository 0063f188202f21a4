"""The settings that zkstore acts on: their names, how each value is read, and a line of help for each.

One table serves every source. A setting's `field` is its name in `Config`, in a TOML file, as a flag
(`--client-port`) and as a variable (`ZKSTORE_CLIENT_PORT`); its `key` is its name in a zoo.cfg.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from zkstore import limits
from zkstore.consensus.membership import SERVER_ID_MAX
from zkstore.server.config.observed_ensemble import observed_voters
from zkstore.server.config.setting_values import (
    Setting,
    at_least,
    audit_file,
    auth_providers,
    backlog,
    boolean,
    byte_count,
    ciphers,
    client_auth,
    digest_algorithm,
    directory,
    ensemble_secrets,
    file,
    four_letter_words,
    frame_bytes,
    host_names,
    kerberos_rules,
    limit,
    listening_host,
    log_level,
    metrics_provider,
    name,
    names,
    number_or_default,
    password,
    passwords,
    peer_type,
    port,
    ratio,
    store,
    super_digest,
    timeout,
    tls_version,
    tls_versions,
    url_path,
    whole_number,
    words,
    yes_or_no,
)

# fmt: off
_OF_EVERY_SERVER: Final = (
    Setting("data_dir", "dataDir", directory, "directory of the log, the tree and the snapshots"),
    Setting("data_log_dir", "dataLogDir", directory, "separate directory for the transaction log"),
    Setting("client_host", "clientPortAddress", listening_host,
            "address to listen on for clients; 0.0.0.0 is every interface"),
    Setting("client_port", "clientPort", port, "port for clients; 0 picks a free one, -1 opens none"),
    Setting("secure_client_host", "secureClientPortAddress", listening_host, "address to listen on for TLS clients"),
    Setting("secure_client_port", "secureClientPort", port, "port for TLS clients"),
    Setting("port_unification", "client.portUnification", boolean,
            "accept TLS as well as plain connections at clientPort"),
    Setting("tls_certificate_file", "ssl.keyStore.location", store,
            "the server's certificate chain and private key: PEM, PKCS12 or JKS"),
    Setting("tls_key_file", "zkstore.tlsKeyFile", file,
            "PEM file of the server's private key, if the key store lacks it"),
    Setting("tls_key_password", "ssl.keyStore.password", str, "password of the server's key store", secret=True),
    Setting("tls_key_password_file", "ssl.keyStore.passwordPath", file,
            "file with the password of the server's key store"),
    Setting("tls_ca_file", "ssl.trustStore.location", store,
            "authorities that issue clients' certificates: PEM, PKCS12 or JKS"),
    Setting("tls_ca_password", "ssl.trustStore.password", str, "password of the trust store for clients", secret=True),
    Setting("tls_ca_password_file", "ssl.trustStore.passwordPath", file,
            "file with the password of the trust store for clients"),
    Setting("tls_crl_file", "zkstore.tlsCrlFile", file, "PEM file that lists clients' revoked certificates"),
    Setting("tls_client_auth", "ssl.clientAuth", client_auth,
            "whether TLS clients must show a certificate: need (default), want or none"),
    Setting("tls_protocol", "ssl.protocol", tls_version,
            "the only TLS version for clients, unless ssl.enabledProtocols is set"),
    Setting("tls_protocols", "ssl.enabledProtocols", tls_versions,
            "TLS versions for clients; by default TLSv1.2,TLSv1.3"),
    Setting("tls_ciphers", "ssl.ciphersuites", ciphers, "TLS ciphers for clients, by their standard names"),
    Setting("listen_backlog", "clientPortListenBacklog", backlog, "most connections that may wait to be accepted"),
    Setting("connections_per_address_max", "maxClientCnxns", limit, "most connections from one address; 0: no limit"),
    Setting("connections_max", "maxCnxns", limit, "most client connections in all; 0: no limit"),
    Setting("handshake_timeout_ms", "nio.sessionlessCnxnTimeout", whole_number(1),
            "ms that a new connection may take to ask for a session"),
    Setting("frame_bytes_max", "jute.maxbuffer", frame_bytes, "largest request, in bytes; set it alike on all servers"),
    Setting("outstanding_requests_max", "globalOutstandingLimit", at_least(1),
            "most writes in progress before the server stops reading requests"),
    Setting("tick_ms", "tickTime", whole_number(1), "ms of one tick, the unit of session timeouts"),
    Setting("session_timeout_ms_min", "minSessionTimeout", number_or_default(1), "shortest session timeout, in ms"),
    Setting("session_timeout_ms_max", "maxSessionTimeout", number_or_default(1), "longest session timeout, in ms"),
    Setting("checkpoint_txns", "snapCount", at_least(2), "transactions between two checkpoints"),
    Setting("snapshots_kept", "autopurge.snapRetainCount", at_least(1), "most snapshots to keep; at least 1"),
    Setting("history_bytes_max", "zkstore.historyBytesMax", byte_count,
            "disk space for history: the old log and its snapshots"),
    Setting("history_enabled", "zkstore.historyEnabled", boolean, "let clients read past states and events"),
    Setting("memory_bytes_max", "zkstore.memoryBytesMax", byte_count,
            "the server's memory limit; by default the container's or the machine's"),
    Setting("compiled", "zkstore.compiled", boolean, "use the C extension if it is built; false runs Python alone"),
    Setting("throttle_tokens", "connection_throttle_tokens", limit,
            "tokens of the connection throttle: how many sessions may connect in a burst; 0: no limit"),
    Setting("throttle_fill_ms", "connection_throttle_fill_time", at_least(1),
            "ms between two refills of the connection throttle"),
    Setting("throttle_fill_count", "connection_throttle_fill_count", at_least(1),
            "tokens that each refill adds to the connection throttle"),
    Setting("throttle_freeze_ms", "connection_throttle_freeze_time", number_or_default(0),
            "ms between two changes of the chance that the throttle drops a connection at random; -1: no random drops"),
    Setting("throttle_drop_increase", "connection_throttle_drop_increase", ratio,
            "how much the chance of a random drop rises while the throttle has no tokens"),
    Setting("throttle_drop_decrease", "connection_throttle_drop_decrease", ratio,
            "how much the chance of a random drop falls while the throttle is full"),
    Setting("throttle_decrease_ratio", "connection_throttle_decrease_ratio", ratio,
            "share of its tokens that the throttle may lack and still count as full"),
    Setting("throttle_weighs", "connection_throttle_weight_enabled", boolean,
            "let new, renewed and local sessions cost different numbers of tokens"),
    Setting("throttle_new_weight", "connection_throttle_global_session_weight", at_least(1),
            "tokens that a new session costs, if the throttle uses weights"),
    Setting("throttle_renewed_weight", "connection_throttle_renew_session_weight", at_least(1),
            "tokens that a reconnecting session costs, if the throttle uses weights"),
    Setting("throttle_local_weight", "connection_throttle_local_session_weight", at_least(1),
            "tokens that a local session costs, if the throttle uses weights"),
    Setting("requests_max", "request_throttle_max_requests", limit,
            "most writes in progress before further requests wait in a queue; 0: no limit"),
    Setting("request_wait_ms_max", "throttled_op_wait_time", limit,
            "ms that a request may wait in the throttle's queue before it is refused; 0: no limit"),
    Setting("drop_stale_requests", "request_throttle_drop_stale", boolean,
            "close a connection whose request has gone stale in the throttle's queue"),
    Setting("check_request_age", "request_stale_latency_check", boolean,
            "count a request as stale when it has waited longer than its session's timeout"),
    Setting("container_check_ms", "znode.container.checkIntervalMs", whole_number(1),
            "ms between two searches for empty containers and expired TTL znodes"),
    Setting("container_reaps", "znode.container.maxPerMinute", whole_number(1),
            "most containers and TTL znodes to delete in a minute"),
    Setting("container_unused_ms", "znode.container.maxNeverUsedIntervalMs", whole_number(0),
            "ms after which a container that never had a child is deleted; 0: never"),
    Setting("extended_types", "extendedTypesEnabled", boolean, "allow TTL znodes"),
    Setting("enforce_quota", "enforceQuota", boolean, "refuse writes beyond a hard quota"),
    Setting("reconfig_enabled", "reconfigEnabled", boolean, "let clients change the ensemble's members with reconfig"),
    Setting("skip_acl", "skipACL", yes_or_no, "do not check ACLs"),
    Setting("digest_enabled", "DigestAuthenticationProvider.enabled", boolean,
            "allow log-ins and ACLs of the scheme digest"),
    Setting("digest_algorithm", "DigestAuthenticationProvider.digestAlg", digest_algorithm,
            "hash for digests, alike on all servers: SHA1 (default), SHA-256, SHA3-256 and others"),
    Setting("super_digest", "DigestAuthenticationProvider.superDigest", super_digest,
            "digest of the user who passes every ACL; `zkstore digest super` makes it", secret=True),
    Setting("x509_super_user", "X509AuthenticationProvider.superUser", name,
            "subject of the certificate that passes every ACL"),
    Setting("auth_providers", "authProvider", auth_providers,
            "further authentication schemes: sasl, x509, ensemble", several=True),
    Setting("ensemble_names", "ensembleAuthName", names,
            "names of this ensemble; with authProvider ensemble, a client that asks for another name is refused"),
    Setting("enforce_auth", "enforce.auth.enabled", boolean,
            "serve only clients that have logged in by a scheme of enforce.auth.schemes"),
    Setting("enforce_auth_schemes", "enforce.auth.schemes", words,
            "schemes that count as a log-in for enforce.auth.enabled"),
    Setting("require_sasl", "sessionRequireClientSASLAuth", boolean, "serve only clients that have logged in by SASL"),
    Setting("sasl_users_file", "java.security.auth.login.config", file,
            "file of SASL users: JAAS, or lines of user = password"),
    Setting("sasl_section", "sasl.serverconfig", name, "section of the JAAS file to read; by default Server"),
    Setting("sasl_super_users", "superUser", names, "SASL users who pass every ACL", several=True),
    Setting("sasl_any_user", "letAnySaslUserDoX", name,
            "a name that stands for every SASL user in ACLs, such as anyone for sasl:anyone:r"),
    Setting("sasl_super_password", "SASLAuthenticationProvider.superPassword", password,
            "password of the SASL user named super", secret=True),
    Setting("sasl_passwords", "zkstore.saslPasswords", passwords,
            "SASL users in addition to those of the file: alice=secret,bob=other", secret=True),
    Setting("allow_sasl_failed", "allowSaslFailedClients", boolean,
            "keep a client connected, without an identity, after its SASL log-in fails"),
    Setting("kerberos_file", "java.security.krb5.conf", file,
            "Kerberos configuration to read in place of /etc/krb5.conf"),
    Setting("kerberos_rules", "security.auth_to_local", kerberos_rules,
            "rules that turn Kerberos principals into user names: RULE:[1:$1](alice)s/a/b/"),
    Setting("kerberos_no_host", "kerberos.removeHostFromPrincipal", boolean,
            "drop the host from Kerberos principals before ACLs are checked"),
    Setting("kerberos_no_realm", "kerberos.removeRealmFromPrincipal", boolean,
            "drop the realm from Kerberos principals before ACLs are checked"),
    Setting("four_letter_words", "4lw.commands.whitelist", four_letter_words,
            "four-letter words to answer, or * for all"),
    Setting("local_sessions", "localSessionsEnabled", boolean,
            "in an ensemble, keep each new session on its own server only"),
    Setting("local_sessions_upgrading", "localSessionsUpgradingEnabled", boolean,
            "make a local session global when it creates an ephemeral znode; otherwise that create fails"),
    Setting("checks_acl_early", "enableEagerACLCheck", boolean,
            "in an ensemble, check the ACL of a write before it goes to the leader"),
    Setting("read_only_mode", "readonlymode.enabled", boolean,
            "without a leader, serve reads to read-only clients; also answer the word isro"),
    Setting("log_level", "zkstore.logLevel", log_level, "least level to log: debug, info, warning or error"),
    # The HTTP port, which ZooKeeper calls its AdminServer.
    Setting("admin_enabled", "admin.enableServer", boolean,
            "open the HTTP port for the page, metrics, probes and admin commands"),
    Setting("admin_host", "admin.serverAddress", listening_host,
            "address to listen on for HTTP; 0.0.0.0 is every interface"),
    Setting("admin_port", "admin.serverPort", whole_number(0, 65535), "port for HTTP; 0 picks a free one"),
    Setting("admin_names", "zkstore.adminNames", host_names,
            "host names under which a proxy on this machine reaches the HTTP port, with commas; * allows all"),
    Setting("admin_idle_timeout_ms", "admin.idleTimeout", timeout,
            "ms after which an idle HTTP connection is closed; 0: never"),
    Setting("admin_command_url", "admin.commandURL", url_path, "URL path of the admin commands"),
    Setting("admin_port_unification", "admin.portUnification", boolean,
            "accept HTTPS as well as HTTP at the HTTP port"),
    Setting("admin_force_https", "admin.forceHttps", boolean, "accept only HTTPS at the HTTP port"),
    Setting("admin_needs_client_auth", "admin.needClientAuth", boolean, "require a certificate from HTTPS callers"),
    Setting("admin_snapshot_enabled", "admin.snapshot.enabled", boolean, "allow the admin command snapshot"),
    Setting("admin_restore_enabled", "admin.restore.enabled", boolean, "allow the admin command restore"),
    Setting("admin_command_interval_ms", "admin.rateLimiterIntervalInMS", limit,
            "least ms between two snapshots, or two restores, over HTTP; 0: no limit"),
    # The port that Prometheus scrapes.
    Setting("metrics_enabled", "metricsProvider.className", metrics_provider,
            "a class name that ends in PrometheusMetricsProvider opens the metrics port"),
    Setting("metrics_host", "metricsProvider.httpHost", listening_host, "address to listen on for the metrics port"),
    Setting("metrics_port", "metricsProvider.httpPort", whole_number(0, 65535),
            "port that serves /metrics over HTTP; by default 7000"),
    Setting("metrics_secure_port", "metricsProvider.httpsPort", whole_number(0, 65535),
            "port that serves /metrics over HTTPS"),
    Setting("metrics_certificate_file", "metricsProvider.ssl.keyStore.location", store,
            "certificate and private key of the HTTPS metrics port"),
    Setting("metrics_key_password", "metricsProvider.ssl.keyStore.password", str,
            "password of the metrics port's key store", secret=True),
    Setting("metrics_ca_file", "metricsProvider.ssl.trustStore.location", store,
            "authorities that issue scrapers' certificates"),
    Setting("metrics_ca_password", "metricsProvider.ssl.trustStore.password", str,
            "password of the metrics port's trust store", secret=True),
    Setting("metrics_needs_client_auth", "metricsProvider.ssl.need.client.auth", boolean,
            "require a certificate from scrapers; true by default if the metrics port has a trust store"),
    Setting("metrics_wants_client_auth", "metricsProvider.ssl.want.client.auth", boolean,
            "ask scrapers for an optional certificate, and check it if they show one"),
    Setting("metrics_protocols", "metricsProvider.ssl.enabledProtocols", tls_versions,
            "TLS versions of the metrics port"),
    Setting("metrics_ciphers", "metricsProvider.ssl.ciphersuites", ciphers,
            "TLS ciphers of the metrics port, by their standard names"),
    Setting("metrics_java_names", "metricsProvider.exportJvmInfo", boolean,
            "also show memory and threads under Java's metric names, jvm_*"),
    # The audit log.
    Setting("audit_enabled", "audit.enable", boolean, "write an audit log of who changes what"),
    Setting("audit_file", "zkstore.auditFile", audit_file,
            "file of the audit log, relative to dataDir; `log` means the server's own log"),
)

_OF_MEMBERS: Final = (
    Setting(
        "observe",
        "zkstore.observe",
        observed_voters,
        "voters of an Apache ZooKeeper ensemble to observe (zk1:2888,zk2:2888); a server with its own server.N "
        "lines observes until `zkstore takeover`",
    ),
    Setting("observe_user", "zkstore.observeUser", str,
            "user name for an observed ensemble that has quorum.auth.enableSasl"),
    Setting("observe_password", "zkstore.observePassword", str, "password of zkstore.observeUser", secret=True),
    Setting("my_id", "zkstore.myId", whole_number(0, SERVER_ID_MAX),
            "this server's number, the N of its server.N line; the file myid can give it too"),
    Setting("peer_type", "peerType", peer_type,
            "this server's role, participant or observer; its server.N line overrides it"),
    Setting("dynamic_config_file", "dynamicConfigFile", file,
            "file with the server.N lines that the ensemble starts with"),
    Setting("standalone_enabled", "standaloneEnabled", boolean,
            "run standalone if there is only one server.N line; false makes an ensemble of one"),
    Setting("init_limit", "initLimit", whole_number(1), "ticks that a server may take to catch up with the leader"),
    Setting("sync_limit", "syncLimit", whole_number(1), "ticks after which a silent server counts as gone"),
    Setting("quorum_listens_everywhere", "quorumListenOnAllIPs", boolean,
            "listen for other servers on every interface"),
    Setting(
        "ensemble_secret",
        "zkstore.ensembleSecret",
        ensemble_secrets,
        "secret by which the servers recognize each other, alike on all; a second one after a comma is accepted too",
        secret=True,
    ),
    Setting("ensemble_secret_file", "zkstore.ensembleSecretFile", file,
            "file with the secret by which the servers recognize each other; or set ZKSTORE_ENSEMBLE_SECRET"),
    Setting("ensemble_secret_optional", "zkstore.ensembleSecretOptional", boolean,
            "also accept servers without the ensemble's secret, while you roll it out"),
    Setting("ensemble_proof", "quorum.auth.enableSasl", boolean,
            "refuse to start without an ensemble secret or sslQuorum"),
    Setting("upgrade_hold", "zkstore.upgradeHold", boolean,
            "keep the ensemble on formats that the previous release reads; set on all servers, it goes back to them"),
    Setting("quorum_tls", "sslQuorum", boolean, "use TLS between servers"),
    Setting("quorum_port_unification", "portUnification", boolean, "accept other servers both with and without TLS"),
    Setting("quorum_tls_certificate_file", "ssl.quorum.keyStore.location", store,
            "certificate and private key for TLS between servers: PEM, PKCS12 or JKS"),
    Setting("quorum_tls_key_file", "zkstore.quorumTlsKeyFile", file,
            "PEM file of the private key for TLS between servers, if the key store lacks it"),
    Setting("quorum_tls_key_password", "ssl.quorum.keyStore.password", str,
            "password of the key store for TLS between servers", secret=True),
    Setting("quorum_tls_key_password_file", "ssl.quorum.keyStore.passwordPath", file,
            "file with the password of the key store for TLS between servers"),
    Setting("quorum_tls_ca_file", "ssl.quorum.trustStore.location", store,
            "authorities that issue servers' certificates: PEM, PKCS12 or JKS"),
    Setting("quorum_tls_ca_password", "ssl.quorum.trustStore.password", str,
            "password of the trust store for TLS between servers", secret=True),
    Setting("quorum_tls_ca_password_file", "ssl.quorum.trustStore.passwordPath", file,
            "file with the password of the trust store for TLS between servers"),
    Setting("quorum_tls_crl_file", "zkstore.quorumTlsCrlFile", file,
            "PEM file that lists servers' revoked certificates"),
    Setting("quorum_tls_protocol", "ssl.quorum.protocol", tls_version,
            "the only TLS version between servers, unless ssl.quorum.enabledProtocols is set"),
    Setting("quorum_tls_protocols", "ssl.quorum.enabledProtocols", tls_versions, "TLS versions between servers"),
    Setting("quorum_tls_ciphers", "ssl.quorum.ciphersuites", ciphers,
            "TLS ciphers between servers, by their standard names"),
    Setting("quorum_tls_checks_names", "ssl.quorum.hostnameVerification", boolean,
            "check that a server's certificate names its host (default true)"),
    Setting("quorum_tls_checks_callers", "ssl.quorum.clientHostnameVerification", boolean,
            "also check the host in the certificate of a server that connects to this one (default true)"),
)
# fmt: on

SETTINGS: Final = _OF_EVERY_SERVER + _OF_MEMBERS
"""In the order a reader wants them in --help."""

ENSEMBLE_FIELDS: Final = frozenset(setting.field for setting in _OF_MEMBERS)
"""These end up in `Config.ensemble`."""

BY_NAME: Final = {name: setting for setting in SETTINGS for name in (setting.field, setting.key)}

_SEVERAL: Final = {setting.key: setting for setting in SETTINGS if setting.several}


def find(key: str) -> Setting | None:
    """The setting with this key or field; `authProvider.1` finds `authProvider`."""
    stem, dot, _ = key.partition(".")
    return BY_NAME.get(key) or (_SEVERAL.get(stem) if dot else None)


_PROTECTING: Final = (
    "(quorum_)?tls_|quorum_tls|port_unification|(secure_)?client_host|secure_client_port|ensemble_secret|sasl_"
    "|require_sasl|enforce_auth"
)


def protects(setting: Setting) -> bool:
    """Whether a server that does not act on it may let in more people than its owner thinks, or encrypt less."""
    return re.match(_PROTECTING, setting.field) is not None


def in_any_case(key: str) -> Setting | None:
    """The setting that goes by `key` but for capitals, or dashes as flags have them."""
    return _BY_SMALL_LETTERS.get(key.lower()) or _BY_SMALL_LETTERS.get(key.lower().replace("-", "_"))


_BY_SMALL_LETTERS: Final = {name.lower(): setting for name, setting in BY_NAME.items()}

DEFAULT_DATA_DIR: Final = Path("data")
DEFAULT_CLIENT_PORT: Final = 2181
DEFAULT_SNAPSHOTS_KEPT: Final = 3
DEFAULT_METRICS_PORT: Final = 7000
"""Applies where metricsProvider.className is given without a port."""


def session_timeouts(tick_ms: int) -> tuple[int, int]:
    """The default bounds of session timeouts, in ms."""
    return limits.SESSION_TIMEOUT_TICKS_MIN * tick_ms, limits.SESSION_TIMEOUT_TICKS_MAX * tick_ms
