"""The settings of Apache ZooKeeper that zkstore recognizes but does not support, and how each is handled.

A setting is refused if it asks for security or replication that zkstore would not provide. It gets a warning if users
would miss its effect. It is ignored if it does not apply to zkstore, or if zkstore always behaves that way. The
`server.N` lines are read in `server_lines`.
"""

from __future__ import annotations

from enum import Enum
from fnmatch import fnmatchcase
from typing import Final, NamedTuple


class SettingVerdict(Enum):
    """How an unsupported setting is handled."""

    REFUSED = "refused"
    WARNED = "warned about"
    PASSED_OVER = "ignored"


class ForeignSetting(NamedTuple):
    """One row of the table. `pattern` is a key or a glob. The `harmless` values (lower case) are accepted silently."""

    pattern: str
    verdict: SettingVerdict
    reason: str
    harmless: frozenset[str] = frozenset()


OFF: Final = frozenset({"", "false", "no"})
ON: Final = frozenset({"", "true", "yes"})
REFUSED, WARNED, PASSED_OVER = SettingVerdict.REFUSED, SettingVerdict.WARNED, SettingVerdict.PASSED_OVER

_STORES: Final = frozenset({"", "pem", "pkcs12", "p12", "jks", "jceks"})


def _store_type(pattern: str) -> ForeignSetting:
    """Return the row for a store's type. zkstore detects the type itself, so only unreadable types are refused."""
    how = "convert it by keytool -importkeystore -deststoretype PKCS12, and name the new file"
    return ForeignSetting(pattern, REFUSED, f"zkstore reads stores in PEM, PKCS12 or JKS; {how}", _STORES)


_REVOKED: Final = "zkstore does not check revocation over the network; list revoked certificates in zkstore.tlsCrlFile"
_SUBJECTS: Final = "a client's identity is always the subject of its certificate; remove the setting"
_MAY_PROTECT: Final = "zkstore does not know this setting, and it may be meant to protect the server; remove it"
_NO_TUNING: Final = "metrics need no tuning"
_KEYTAB: Final = "the server reads its keytab at each log-in, and has no ticket to renew"
_ONE_SERVER: Final = "it concerns traffic between Apache's servers"
_OWN_PACE: Final = "zkstore servers find and follow their leader in their own way"
_THREADS: Final = "zkstore needs no tuning of threads and queues"
_JAVA: Final = "it concerns Java"
_CREATED: Final = "zkstore always creates a missing data directory; make sure that its disk is mounted first"
_CLIENTS: Final = "it concerns clients"
_TRACES: Final = "zkstore counts requests and does not trace them"
_LOGS: Final = "the log goes to stderr; see zkstore.logLevel"
_SERVERS_REVOKED: Final = "zkstore does not check revocation over the network; use zkstore.quorumTlsCrlFile"
_NO_NAMES: Final = "zkstore makes no reverse DNS lookups; a certificate has to name the host of its server's line"
_OWN_PROOF: Final = "zkstore servers recognize each other by zkstore.ensembleSecretFile or by sslQuorum"
_OWN_TIMEOUTS: Final = "each step of a connection between servers has a limit of its own"

# fmt: off
# The first match applies, so specific patterns come before general ones.
FOREIGN_SETTINGS: Final = (
    # Security.
    ForeignSetting("ssl.quorum.*", PASSED_OVER, _ONE_SERVER),
    _store_type("ssl.keyStore.type"),
    _store_type("ssl.trustStore.type"),
    ForeignSetting("ssl.crl", REFUSED, _REVOKED, OFF),
    ForeignSetting("ssl.ocsp", REFUSED, _REVOKED, OFF),
    ForeignSetting("ssl.clientHostnameVerification", REFUSED, _SUBJECTS, OFF),
    ForeignSetting("ssl.hostnameVerification", PASSED_OVER, _CLIENTS),
    ForeignSetting("ssl.endpoint.identification.algorithm", PASSED_OVER, _CLIENTS),
    ForeignSetting("ssl.allowReverseDnsLookup", WARNED, "zkstore makes no reverse DNS lookups", OFF),
    ForeignSetting("ssl.sslProvider", PASSED_OVER, _JAVA),
    ForeignSetting("ssl.client.enable", PASSED_OVER, _CLIENTS),
    ForeignSetting("ssl.authProvider", REFUSED, _SUBJECTS, frozenset({"", "x509"})),
    ForeignSetting("ssl.handshakeDetectionTimeoutMillis", PASSED_OVER, "see nio.sessionlessCnxnTimeout"),
    ForeignSetting("ssl.*", REFUSED, _MAY_PROTECT),
    ForeignSetting("client.certReload", PASSED_OVER, "the server always reloads certificates that change"),
    ForeignSetting("requireClientAuthScheme", WARNED,
                   "it has no effect, so clients can connect without a log-in; set sessionRequireClientSASLAuth=true",
                   frozenset({"", "none"})),
    ForeignSetting("authProvider.*", WARNED,
                   "zkstore cannot load this class; its schemes are ip, digest, x509 and sasl"),
    ForeignSetting("X509AuthenticationProvider.*", REFUSED, _SUBJECTS),
    ForeignSetting("sasl.*", PASSED_OVER, _CLIENTS),
    ForeignSetting("jaasLoginRenew", PASSED_OVER, _KEYTAB),
    ForeignSetting("requireKerberosConfig", PASSED_OVER, _KEYTAB),
    ForeignSetting("server.principal", PASSED_OVER, _CLIENTS),
    ForeignSetting("server.realm", PASSED_OVER, _CLIENTS),
    ForeignSetting("kinit", PASSED_OVER, _KEYTAB),
    ForeignSetting("kerberos.minReLoginTimeMs", PASSED_OVER, _KEYTAB),
    ForeignSetting("kerberos.canonicalizeHostNames", PASSED_OVER,
                   "it concerns Kerberos between servers, which zkstore does not use"),
    ForeignSetting("IPAuthenticationProvider.usexforwardedfor", WARNED,
                   "ACLs of the scheme ip ignore X-Forwarded-For, so they see the address of a proxy", OFF),
    ForeignSetting("IPAuthenticationProvider.*", PASSED_OVER, "it concerns HTTP"),
    ForeignSetting("fips-mode", WARNED, "zkstore has no such mode, and refuses no algorithm for it", OFF),
    ForeignSetting("audit.enabled", WARNED, "no setting has this name; audit.enable=true writes the audit log", OFF),
    ForeignSetting("audit.*", PASSED_OVER, "the audit log goes to zkstore.auditFile"),
    # Replication.
    ForeignSetting("version", PASSED_OVER, "the log records the version of the membership"),
    ForeignSetting("oraclePath", REFUSED,
                   "zkstore has no oracle for elections; remove the setting, and run three servers"),
    ForeignSetting("connectToLearnerMasterLimit", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("electionAlg", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("electionPortBindRetry", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("cnxTimeout", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("quorum*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("sslQuorum*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("multiAddress.*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("observer*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("learner.*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("follower.*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("leader.*", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("leaderServes", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("leaderConnectDelayDuringRetryMs", PASSED_OVER, _OWN_PACE),
    ForeignSetting("fastleader.*", PASSED_OVER, _OWN_PACE),
    ForeignSetting("forceSnapshotSync", PASSED_OVER, _OWN_PACE),
    ForeignSetting("snapshotSizeFactor", PASSED_OVER, _OWN_PACE),
    ForeignSetting("forward_learner_requests_to_commit_processor_disabled", PASSED_OVER, _OWN_PACE),
    ForeignSetting("syncEnabled", PASSED_OVER, _ONE_SERVER),
    ForeignSetting("tcpKeepAlive", PASSED_OVER, _ONE_SERVER),
    # The disk.
    ForeignSetting("forceSync", WARNED, "zkstore always syncs before it answers a write", frozenset({"yes", "true"})),
    ForeignSetting("autopurge.purgeInterval", PASSED_OVER, "history is kept within zkstore.historyBytesMax"),
    ForeignSetting("preAllocSize", PASSED_OVER, "LMDB manages the log's space"),
    ForeignSetting("snapSizeLimitInKb", PASSED_OVER, "a checkpoint costs what changed; snapCount sets how often"),
    ForeignSetting("txnLogSizeLimitInKb", PASSED_OVER, "LMDB manages the log's space"),
    ForeignSetting("snapshot.*", PASSED_OVER, "it concerns Apache's snapshot files"),
    ForeignSetting("commitLogCount", PASSED_OVER, "a server that lags catches up from the log itself"),
    ForeignSetting("fsync.warningthresholdms", PASSED_OVER, "sync times are among mntr's metrics"),
    ForeignSetting("flushDelay", PASSED_OVER, "a group commits as soon as the disk is free"),
    ForeignSetting("maxWriteQueuePollTime", PASSED_OVER, "a group commits as soon as the disk is free"),
    ForeignSetting("maxBatchSize", PASSED_OVER, "a group commits as soon as the disk is free"),
    ForeignSetting("digest.enabled", PASSED_OVER, "the tree's digest is always checked"),
    ForeignSetting("jute.maxbuffer.extrasize", PASSED_OVER, "records on disk need no extra limit"),
    ForeignSetting("closeSessionTxn.enabled", PASSED_OVER, "it concerns Apache's log"),
    ForeignSetting("serializeLastProcessedZxid.enabled", PASSED_OVER, "checkpoints always carry their zxid"),
    ForeignSetting("datadir.autocreate", WARNED, _CREATED, ON),
    ForeignSetting("db.autocreate", WARNED, _CREATED, ON),
    ForeignSetting("trust.empty.snapshot", PASSED_OVER, "recovery never trusts what it cannot check"),
    # Requests and connections.
    ForeignSetting("maxResponseCacheSize", PASSED_OVER, "znodes are stored ready to send, so there is no cache"),
    ForeignSetting("maxGetChildrenResponseCacheSize", PASSED_OVER,
                   "znodes are stored ready to send, so there is no cache"),
    ForeignSetting("emulate353TTLNodes", PASSED_OVER, "it concerns Apache's log of 3.5.3"),
    ForeignSetting("request_throttle_stall_time", PASSED_OVER, "a queued request goes on as soon as there is room"),
    ForeignSetting("request_stale_connection_check", WARNED,
                   "queued requests are always dropped when their connection closes", ON),
    ForeignSetting("request_throttler.shutdownTimeout", PASSED_OVER,
                   "a server that stops finishes the requests that it has read"),
    ForeignSetting("largeRequest*", PASSED_OVER, "frames and memory are bounded without it"),
    ForeignSetting("clientTcpKeepAlive", PASSED_OVER, "session timeouts find dead clients"),
    ForeignSetting("serverCnxnFactory", PASSED_OVER, _JAVA),
    ForeignSetting("nio.*", PASSED_OVER, _THREADS),
    ForeignSetting("netty.*", PASSED_OVER, _JAVA),
    ForeignSetting("commitProcessor.*", PASSED_OVER, _THREADS),
    ForeignSetting("watchManagerName", PASSED_OVER, _JAVA),
    ForeignSetting("watcherClean*", PASSED_OVER, _JAVA),
    ForeignSetting("maxInProcessingDeadWatchers", PASSED_OVER, _JAVA),
    ForeignSetting("bitHashCacheSize", PASSED_OVER, _JAVA),
    ForeignSetting("intBufferStartingSizeBytes", PASSED_OVER, _JAVA),
    ForeignSetting("jvm.*", PASSED_OVER, _JAVA),
    ForeignSetting("jmx.*", PASSED_OVER, _JAVA),
    # Client settings, which appear in files that servers and clients share.
    ForeignSetting("client.secure", PASSED_OVER, _CLIENTS),
    ForeignSetting("clientCnxnSocket", PASSED_OVER, _CLIENTS),
    ForeignSetting("disableAutoWatchReset", PASSED_OVER, _CLIENTS),
    ForeignSetting("hostProvider.*", PASSED_OVER, _CLIENTS),
    ForeignSetting("request.timeout", PASSED_OVER, _CLIENTS),
    ForeignSetting("shuffleDnsResponse", PASSED_OVER, _CLIENTS),
    # Metrics and logs.
    ForeignSetting("messageTracker.*", PASSED_OVER, _TRACES),
    ForeignSetting("pathStats.*", PASSED_OVER, _TRACES),
    ForeignSetting("requestTraceFile", PASSED_OVER, _TRACES),
    ForeignSetting("traceFile", PASSED_OVER, _TRACES),
    ForeignSetting("root.logger", PASSED_OVER, _LOGS),
    ForeignSetting("log.*", PASSED_OVER, _LOGS),
    ForeignSetting("console.threshold", PASSED_OVER, _LOGS),
    ForeignSetting("tracelog.*", PASSED_OVER, _LOGS),
    ForeignSetting("auditlog.*", PASSED_OVER, _LOGS),
    _store_type("metricsProvider.ssl.*Store.type"),
    ForeignSetting("metricsProvider.ssl.*", REFUSED, _MAY_PROTECT),
    ForeignSetting("metricsProvider.numWorkerThreads", PASSED_OVER, _NO_TUNING),
    ForeignSetting("metricsProvider.maxQueueSize", PASSED_OVER, _NO_TUNING),
    ForeignSetting("metricsProvider.workerShutdownTimeoutMs", PASSED_OVER, _NO_TUNING),
    ForeignSetting("metricsProvider.prometheusMetricsSummaryRotate*", PASSED_OVER, _NO_TUNING),
    ForeignSetting("metricsProvider.httpVersion", PASSED_OVER, "zkstore always uses HTTP/1.1"),
    ForeignSetting("metricsProvider.*", WARNED, "the port for Prometheus has no such setting, so it is ignored"),
    ForeignSetting("admin.httpVersion", PASSED_OVER, "zkstore always uses HTTP/1.1"),
)

# These rows take precedence on a member of an ensemble. A standalone server uses only the rows above.
FOREIGN_ENSEMBLE_SETTINGS: Final = (
    _store_type("ssl.quorum.keyStore.type"),
    _store_type("ssl.quorum.trustStore.type"),
    ForeignSetting("ssl.quorum.clientAuth", WARNED, "every server must show a certificate", frozenset({"", "need"})),
    ForeignSetting("ssl.quorum.allowReverseDnsLookup", WARNED, _NO_NAMES, OFF),
    ForeignSetting("ssl.quorum.crl", REFUSED, _SERVERS_REVOKED, OFF),
    ForeignSetting("ssl.quorum.ocsp", REFUSED, _SERVERS_REVOKED, OFF),
    ForeignSetting("ssl.quorum.handshakeDetectionTimeoutMillis", PASSED_OVER, _OWN_TIMEOUTS),
    ForeignSetting("ssl.quorum.*", REFUSED, _MAY_PROTECT),
    ForeignSetting("sslQuorumReloadCertFiles", PASSED_OVER, "the server always reloads certificates that change"),
    ForeignSetting("sslQuorum*", REFUSED, "no setting has this name; did you mean sslQuorum?", OFF),
    ForeignSetting("quorum.auth.enable*", REFUSED,
                   "no setting has this name; did you mean quorum.auth.enableSasl?", OFF),
    ForeignSetting("quorum.auth.*RequireSasl", PASSED_OVER, "true has the same effect as quorum.auth.enableSasl=true"),
    ForeignSetting("quorum.auth.kerberos.*", PASSED_OVER, _OWN_PROOF),
    ForeignSetting("quorum.auth.*.saslLoginContext", PASSED_OVER, _OWN_PROOF),
    ForeignSetting("electionAlg", REFUSED,
                   "zkstore has only one election algorithm; give 3, or remove the setting", frozenset({"3"})),
    ForeignSetting("leaderServes", WARNED, "the leader always serves clients", ON),
    ForeignSetting("syncEnabled", WARNED, "observers always write their log", ON),
    ForeignSetting("observerMasterPort", WARNED, "observers always connect to the leader", frozenset({"", "0"})),
    ForeignSetting("connectToLearnerMasterLimit", PASSED_OVER, "initLimit also limits the time to connect"),
    ForeignSetting("cnxTimeout", PASSED_OVER, _OWN_TIMEOUTS),
    ForeignSetting("quorumCnxnTimeoutMs", PASSED_OVER, _OWN_TIMEOUTS),
    ForeignSetting("electionPortBindRetry", PASSED_OVER, "servers talk at one port; the election port stays closed"),
    ForeignSetting("multiAddress.*", PASSED_OVER,
                   "zkstore dials all addresses of a server, and uses the first that answers"),
)
# fmt: on


def find(key: str, *, is_member: bool = False) -> ForeignSetting | None:
    """Return the row for `key`, or None for an unknown key."""
    entries = FOREIGN_ENSEMBLE_SETTINGS + FOREIGN_SETTINGS if is_member else FOREIGN_SETTINGS
    return next((setting for setting in entries if fnmatchcase(key, setting.pattern)), None)
