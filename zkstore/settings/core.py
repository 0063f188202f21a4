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
        "length of a tick in ms, the unit of timeouts; if you use a zoo.cfg, the default is 3000 instead")
    session_timeout_ms_min: int = setting(
        limits.SESSION_TIMEOUT_TICKS_MIN * limits.TICK_MS, "minSessionTimeout", plain.number_or_default(1),
        "shortest session timeout, in ms; by default 2 ticks")
    session_timeout_ms_max: int = setting(
        limits.SESSION_TIMEOUT_TICKS_MAX * limits.TICK_MS, "maxSessionTimeout", plain.number_or_default(1),
        "longest session timeout, in ms; by default 20 ticks")
    local_sessions: bool = setting(False, "localSessionsEnabled", plain.boolean,
        "in an ensemble, make new sessions local: known only to the server that the client connects to")
    local_sessions_upgrading: bool = setting(False, "localSessionsUpgradingEnabled", plain.boolean,
        "turn a local session into an ordinary one when it creates an ephemeral znode; if false, the create fails")
    read_only_mode: bool = setting(False, "readonlymode.enabled", plain.boolean,
        "while there is no leader, serve reads to clients that accept read-only mode; also enables the four-letter"
        " word isro")
    frame_bytes_max: int = setting(limits.FRAME_BYTES_MAX, "jute.maxbuffer", plain.frame_bytes,
        "largest request, in bytes; must be the same on all servers")
    close_session_ephemerals_max: int = setting(
        limits.CLOSE_SESSION_PATHS_MAX, "zkstore.closeSessionEphemeralsMax", plain.whole_number(1, 1_000_000),
        "maximum ephemeral znodes that one txn deletes when a session ends; a session with more is cleaned up in"
        " several txns, newest znodes first")
    outstanding_requests_max: int = setting(
        limits.OUTSTANDING_REQUESTS_MAX, "globalOutstandingLimit", plain.at_least(1),
        "maximum writes in progress for one server's clients; further writes wait")

    # Throttling.
    throttle_tokens: int = setting(0, "connection_throttle_tokens", plain.limit,
        "size of the connection throttle's bucket: how many sessions may connect in a burst; 0: no limit")
    throttle_fill_ms: int = setting(1, "connection_throttle_fill_time", plain.at_least(1),
        "ms between two refills of the connection throttle")
    throttle_fill_count: int = setting(1, "connection_throttle_fill_count", plain.at_least(1),
        "tokens that each refill adds to the connection throttle")
    throttle_freeze_ms: int | None = setting(None, "connection_throttle_freeze_time", plain.number_or_default(0),
        "let the connection throttle also drop new connections at random, and adjust the probability at most once in"
        " this many ms; -1: no random drops")
    throttle_drop_increase: float = setting(0.02, "connection_throttle_drop_increase", plain.ratio,
        "step by which the connection throttle raises the probability of a random drop while its bucket is empty")
    throttle_drop_decrease: float = setting(0.002, "connection_throttle_drop_decrease", plain.ratio,
        "step by which the connection throttle lowers the probability of a random drop while its bucket is full")
    throttle_decrease_ratio: float = setting(0.0, "connection_throttle_decrease_ratio", plain.ratio,
        "the connection throttle treats its bucket as full while at most this fraction of the tokens is missing")
    throttle_weighs: bool = setting(False, "connection_throttle_weight_enabled", plain.boolean,
        "use weights in the connection throttle: new, reconnecting and local sessions cost different numbers of tokens")
    throttle_new_weight: int = setting(3, "connection_throttle_global_session_weight", plain.at_least(1),
        "tokens that a new session costs, if the throttle uses weights")
    throttle_renewed_weight: int = setting(2, "connection_throttle_renew_session_weight", plain.at_least(1),
        "tokens that a reconnecting session costs, if the throttle uses weights")
    throttle_local_weight: int = setting(1, "connection_throttle_local_session_weight", plain.at_least(1),
        "tokens that a local session costs, if the throttle uses weights")
    requests_max: int = setting(0, "request_throttle_max_requests", plain.limit,
        "another limit like globalOutstandingLimit; the lower of the two applies. Setting it also enables the next"
        " three settings; 0: off")
    request_wait_ms_max: int = setting(0, "throttled_op_wait_time", plain.limit,
        "ms that a request may wait in the server's queue before it is refused; 0: no limit")
    drop_stale_requests: bool = setting(True, "request_throttle_drop_stale", plain.boolean,
        "close a connection if request_stale_latency_check finds one of its queued requests stale")
    check_request_age: bool = setting(False, "request_stale_latency_check", plain.boolean,
        "count a request as stale when it has waited longer than its session's timeout")

    # Containers, TTL znodes and quotas.
    container_check_ms: int = setting(
        limits.CONTAINER_CHECK_MS, "znode.container.checkIntervalMs", plain.whole_number(1),
        "ms between two searches for empty container znodes and expired TTL znodes")
    container_reaps: int = setting(
        limits.CONTAINER_REAPS_PER_MINUTE, "znode.container.maxPerMinute", plain.whole_number(1),
        "maximum container and TTL znodes to delete in a minute")
    container_unused_ms: int = setting(
        limits.CONTAINER_UNUSED_MS, "znode.container.maxNeverUsedIntervalMs", plain.whole_number(0),
        "ms after which a container znode that never had a child is deleted; 0: never")
    extended_types: bool = setting(True, "extendedTypesEnabled", plain.boolean, "allow TTL znodes")
    enforce_quota: bool = setting(False, "enforceQuota", plain.boolean,
        "refuse writes that exceed a subtree's hard quota")

    # ClickHouse.
    keeper_features_off: frozenset[Feature] = setting(frozenset(), "zkstore.keeperFeaturesOff", plain.keeper_features,
        "ClickHouse Keeper's feature flags to switch off, comma-separated; * for all")
    availability_zone: str | None = setting(None, "zkstore.availabilityZone", plain.name,
        "this server's zone, for ClickHouse servers that prefer their own zone")

    # Access control.
    reconfig_enabled: bool = setting(False, "reconfigEnabled", plain.boolean,
        "let clients add and remove servers with the command reconfig")
    skip_acl: bool = setting(False, "skipACL", plain.yes_or_no, "do not check ACLs")
    close_root: bool = setting(False, "zkstore.closeRoot", plain.boolean,
        "let only super change `/`, `/zookeeper` and `/zookeeper/quota`, and create or delete their children; this has"
        " no effect on any of the three whose ACL has ever been set")
    inherit_acl: bool = setting(False, "zkstore.inheritAcl", plain.boolean,
        "give a new znode its parent's ACL if it would otherwise be open to everybody; set this on all servers")
    # The value is hashlib's name for the algorithm.
    digest_algorithm: str = setting(DIGEST_ALGORITHM, "DigestAuthenticationProvider.digestAlg", plain.digest_algorithm,
        "hash for digest passwords: SHA1 (default), SHA-256, SHA3-256 and others; must be the same on all servers")
    super_digest: str | None = setting(None, "DigestAuthenticationProvider.superDigest", plain.super_digest,
        "password hash of the superuser, who bypasses all ACLs; create it with `zkstore digest super`", secret=True)
    x509_super_user: str | None = setting(None, "X509AuthenticationProvider.superUser", plain.name,
        "subject of the certificate that bypasses all ACLs")
    # If it is empty, any name matches.
    ensemble_names: frozenset[str] = setting(frozenset(), "ensembleAuthName", plain.names,
        "names of this ensemble; if the scheme ensemble is enabled in authProvider, a client that expects an ensemble"
        " of another name is refused")
    sasl_any_user: str | None = setting(None, "letAnySaslUserDoX", plain.name,
        "wildcard user name for ACLs: if you set it to anyone, the id sasl:anyone matches every SASL user")
    checks_acl_early: bool = setting(False, "enableEagerACLCheck", plain.boolean,
        "in an ensemble, check the ACL of a write before it goes to the leader")
    # fmt: on
