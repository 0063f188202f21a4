"""The settings that the state machine reads. Both `ReplicaSettings` and a server's `Config` inherit them."""

from dataclasses import dataclass

from zkstore import limits
from zkstore.model.acl import DIGEST_ALGORITHM
from zkstore.protocol.keeper import Feature
from zkstore.settings import plain
from zkstore.settings.declaration import setting


@dataclass(frozen=True, slots=True, kw_only=True)
class CoreSettings:
    """The operator's settings for a replica.

    A new field here automatically gets a command-line flag, an environment variable and a line of help. The replica
    reads it as `settings.NAME`.
    """

    # fmt: off
    # Sessions and requests.
    tick_ms: int = setting(limits.TICK_MS, "tickTime", plain.whole_number(1),
        "length in ms of a tick, the unit of timeouts; by default 3000 with a zoo.cfg, and 2000 without")
    session_timeout_ms_min: int = setting(
        limits.SESSION_TIMEOUT_TICKS_MIN * limits.TICK_MS, "minSessionTimeout", plain.number_or_default(1),
        "shortest session timeout, in ms; by default 2 ticks")
    session_timeout_ms_max: int = setting(
        limits.SESSION_TIMEOUT_TICKS_MAX * limits.TICK_MS, "maxSessionTimeout", plain.number_or_default(1),
        "longest session timeout, in ms; by default 20 ticks")
    local_sessions: bool = setting(False, "localSessionsEnabled", plain.boolean,
        "in an ensemble, create each new session as a local session, which only the client's own server knows about")
    local_sessions_upgrading: bool = setting(False, "localSessionsUpgradingEnabled", plain.boolean,
        "when a local session (see localSessionsEnabled) creates an ephemeral znode, turn it into an ordinary session;"
        " if false, local sessions cannot create ephemeral znodes")
    read_only_mode: bool = setting(False, "readonlymode.enabled", plain.boolean,
        "while there is no leader, keep serving reads to clients that have opted in to read-only connections; also"
        " enables the four-letter word isro, which reports whether the server is read-only")
    frame_bytes_max: int = setting(limits.FRAME_BYTES_MAX, "jute.maxbuffer", plain.frame_bytes,
        "largest request, in bytes; must be the same on all servers")
    close_session_ephemerals_max: int = setting(
        limits.CLOSE_SESSION_PATHS_MAX, "zkstore.closeSessionEphemeralsMax", plain.whole_number(1, 1_000_000),
        "when a session ends, delete at most this many of its ephemeral znodes in one txn; if it has more, use several"
        " txns, and delete the newest znodes first")
    outstanding_requests_max: int = setting(
        limits.OUTSTANDING_REQUESTS_MAX, "globalOutstandingLimit", plain.at_least(1),
        "maximum number of writes that this server's clients may together have in progress; further writes wait")

    # Throttling.
    throttle_tokens: int = setting(0, "connection_throttle_tokens", plain.limit,
        "size of the connection throttle's bucket: how many sessions may connect in a burst; 0: no limit")
    throttle_fill_ms: int = setting(1, "connection_throttle_fill_time", plain.at_least(1),
        "ms between two refills of the connection throttle")
    throttle_fill_count: int = setting(1, "connection_throttle_fill_count", plain.at_least(1),
        "tokens that each refill adds to the connection throttle")
    throttle_freeze_ms: int | None = setting(None, "connection_throttle_freeze_time", plain.number_or_default(0),
        "if set, the connection throttle also drops new connections at random, with a probability that it adjusts to"
        " the load. The value is the minimum ms between two adjustments; -1: no random drops")
    throttle_drop_increase: float = setting(0.02, "connection_throttle_drop_increase", plain.ratio,
        "while the connection throttle's bucket is empty, each adjustment raises the probability of dropping a new"
        " connection by this amount (see connection_throttle_freeze_time)")
    throttle_drop_decrease: float = setting(0.002, "connection_throttle_drop_decrease", plain.ratio,
        "while the connection throttle's bucket is full, each adjustment lowers the probability of dropping a new"
        " connection by this amount (see connection_throttle_freeze_time)")
    throttle_decrease_ratio: float = setting(0.0, "connection_throttle_decrease_ratio", plain.ratio,
        "apply connection_throttle_drop_decrease even if the bucket is not quite full; with 0.1, for example, a tenth"
        " of the tokens may be missing")
    throttle_weighs: bool = setting(False, "connection_throttle_weight_enabled", plain.boolean,
        "let new, reconnecting and local sessions take different numbers of tokens from the connection throttle's"
        " bucket")
    throttle_new_weight: int = setting(3, "connection_throttle_global_session_weight", plain.at_least(1),
        "tokens that a new session takes, if connection_throttle_weight_enabled is true")
    throttle_renewed_weight: int = setting(2, "connection_throttle_renew_session_weight", plain.at_least(1),
        "tokens that a reconnecting session takes, if connection_throttle_weight_enabled is true")
    throttle_local_weight: int = setting(1, "connection_throttle_local_session_weight", plain.at_least(1),
        "tokens that a local session (see localSessionsEnabled) takes, if connection_throttle_weight_enabled is true")
    requests_max: int = setting(0, "request_throttle_max_requests", plain.limit,
        "a second limit on the writes in progress, besides globalOutstandingLimit; the lower of the two limits applies;"
        " 0: no second limit")
    request_wait_ms_max: int = setting(0, "throttled_op_wait_time", plain.limit,
        "refuse a request that has waited for its turn longer than this many ms; 0: no limit. This applies only if you"
        " set request_throttle_max_requests")
    drop_stale_requests: bool = setting(True, "request_throttle_drop_stale", plain.boolean,
        "close a connection if one of its requests has waited for its turn longer than the session timeout. This"
        " applies only if you set both request_stale_latency_check and request_throttle_max_requests")
    check_request_age: bool = setting(False, "request_stale_latency_check", plain.boolean,
        "detect requests that have waited for their turn longer than the session timeout, so that"
        " request_throttle_drop_stale can close their connections")

    # Containers, TTL znodes and quotas.
    container_check_ms: int = setting(
        limits.CONTAINER_CHECK_MS, "znode.container.checkIntervalMs", plain.whole_number(1),
        "ms between two searches for container znodes and TTL znodes that are due to be deleted")
    container_reaps: int = setting(
        limits.CONTAINER_REAPS_PER_MINUTE, "znode.container.maxPerMinute", plain.whole_number(1),
        "maximum container and TTL znodes to delete in a minute")
    container_unused_ms: int = setting(
        limits.CONTAINER_UNUSED_MS, "znode.container.maxNeverUsedIntervalMs", plain.whole_number(0),
        "ms after which a container znode that never had a child is deleted; 0: never")
    extended_types: bool = setting(True, "extendedTypesEnabled", plain.boolean, "allow TTL znodes")
    enforce_quota: bool = setting(False, "enforceQuota", plain.boolean,
        "refuse writes that exceed a subtree's hard quota, a size limit that you set with `setquota -N` or `-B` in"
        " zkstore's shell")

    # ClickHouse.
    keeper_features_off: frozenset[Feature] = setting(frozenset(), "zkstore.keeperFeaturesOff", plain.keeper_features,
        "features of ClickHouse Keeper (ClickHouse's replacement for ZooKeeper) that zkstore should not offer to"
        " ClickHouse, comma-separated; * for all")
    availability_zone: str | None = setting(None, "zkstore.availabilityZone", plain.name,
        "name of this server's availability zone; ClickHouse can use it to prefer a server in the same zone")

    # Access control.
    reconfig_enabled: bool = setting(False, "reconfigEnabled", plain.boolean,
        "let clients add and remove servers with the command reconfig")
    skip_acl: bool = setting(False, "skipACL", plain.yes_or_no, "do not check ACLs")
    close_root: bool = setting(False, "zkstore.closeRoot", plain.boolean,
        "make `/`, `/zookeeper` and `/zookeeper/quota` read-only, so that only super can change them, or create and"
        " delete their children. If you have ever set the ACL of one of these znodes, that znode keeps your ACL")
    inherit_acl: bool = setting(False, "zkstore.inheritAcl", plain.boolean,
        "if a client creates a znode with an ACL that is open to everybody, give the znode its parent's ACL instead;"
        " set this on all servers")
    # The value is hashlib's name for the algorithm.
    digest_algorithm: str = setting(DIGEST_ALGORITHM, "DigestAuthenticationProvider.digestAlg", plain.digest_algorithm,
        "hash for digest passwords: SHA1 (default), SHA-256, SHA3-256 and others; must be the same on all servers")
    super_digest: str | None = setting(None, "DigestAuthenticationProvider.superDigest", plain.super_digest,
        "hash of the password of super, the administrator who bypasses all ACLs; `zkstore digest super`"
        " prints the hash", secret=True)
    x509_super_user: str | None = setting(None, "X509AuthenticationProvider.superUser", plain.name,
        "a client whose certificate has this subject, such as CN=admin, bypasses all ACLs")
    # If it is empty, any name matches.
    ensemble_names: frozenset[str] = setting(frozenset(), "ensembleAuthName", plain.names,
        "names of this ensemble. To avoid using the wrong ensemble, a client can send the name that it expects, as a"
        " login with the scheme `ensemble`; the server refuses the client if that name is not listed here. Enable the"
        " scheme in authProvider")
    sasl_any_user: str | None = setting(None, "letAnySaslUserDoX", plain.name,
        "a user name that acts as a wildcard in ACLs: with the value `anyone`, an ACL entry for `sasl:anyone` matches"
        " every SASL user")
    checks_acl_early: bool = setting(False, "enableEagerACLCheck", plain.boolean,
        "in an ensemble, let the server that receives a write check the ACL too, before it forwards the write to the"
        " leader")
    # fmt: on
