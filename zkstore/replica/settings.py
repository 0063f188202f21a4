"""A replica's settings. Only the limits on memory change while the server runs."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from zkstore import limits
from zkstore.common.slicing import SLICE_ITEMS
from zkstore.model import acl as acls
from zkstore.model.acl import Identity
from zkstore.protocol.keeper import Feature
from zkstore.replica.connection_throttle import UNLIMITED, TokenBucket
from zkstore.replica.sasl import SaslSettings

OWN_WRITE_RETRY_MS: Final = 5_000
"""The pause before a server repeats a write of its own. Without it, every tick would fail on a full disk, and log."""


@dataclass(frozen=True, slots=True)
class RequestLimits:
    """The limits of the request throttle. A value of 0 or False disables a limit.

    Attributes:
        in_flight_max: writes wait while this many are in flight.
        wait_ms_max: a request that has waited longer fails with ThrottledOpError.
        drops_stale: whether a request that has waited longer than its session timeout closes its connection instead.
    """

    in_flight_max: int
    wait_ms_max: int = 0
    drops_stale: bool = False


@dataclass(frozen=True, slots=True)
class MemoryLimits:
    """The memory that a replica may use, as of the server's last check.

    Attributes:
        server_bytes: the limit of the whole server.
        headroom_bytes: how far the tree may still grow. It can be negative.
        free_bytes: how far the process may still grow.
        reserve_bytes: what small writes may use once the tree is full (`leading.reserve`).
        window_bytes, listings_bytes: the limits of the writes in flight, and of the cached listings.
    """

    server_bytes: int
    headroom_bytes: int
    free_bytes: int
    reserve_bytes: int
    window_bytes: int
    listings_bytes: int


@dataclass(frozen=True, slots=True)
class SliceLimits:
    """From which size on a read is served in slices, and their length. Only tests and the simulator lower these.

    Attributes:
        items, work_ns: the watches or znodes of one slice, and its time where that is measured.
        reply_bytes: a longer response is encoded as the client reads it.
        new_names: a listing with more names that are not cached is encoded in slices.
    """

    items: int = SLICE_ITEMS
    work_ns: int = limits.SLICE_NS
    reply_bytes: int = limits.LONG_REPLY_BUFFER_BYTES
    new_names: int = limits.NEW_NAMES_AT_ONCE


@dataclass(frozen=True, slots=True)
class ReplicaSettings:
    """The settings of the state machine. All durations are in milliseconds.

    Attributes:
        x509_super_user: the certificate subject that passes every ACL check.
        digest_algorithm: the hashlib name of the algorithm for `super_digest` and for the digests in ACLs.
        acl_schemes: the schemes that ACLs may use besides `world` and `auth`. Without `digest`, digest logins fail.
        With `ensemble`, clients may state which ensemble they expect.
        ensemble_names: the names that match this ensemble. If it is empty, any name does.
        required_schemes: a client must authenticate by one of these before any request. If it is empty, none has to.
        sasl: the SASL settings, or None if SASL is disabled.
        any_sasl_user: the ACL id that matches every client authenticated by SASL.
        is_owner: whether these credentials, from this address, include the token of the server's owner, who is super.
        close_root: whether a leader makes the initial znodes read-only, if their ACL has never been set.
        inherit_acl: whether a leader replaces the open ACL of a create; see `model.acl.inherited`.
        requests: the limits of the request throttle, or None if it is disabled.
        turn_ns, window_ns, output_bytes_max, deferred_bytes_max: the limits of flow control; see `limits`.
        keeper_features_off: the features of ClickHouse Keeper that are neither announced nor served.
        availability_zone: where this server runs, for clients that prefer a near one, or "".
        close_session_paths_max: the most ephemerals that the end of a session deletes in one txn.
        closing_batch_paths, crowd_watchers_min: see `limits`. Only tests and the simulator lower them.
        reconfig_enabled: whether clients may change the membership.
        standalone_enabled: whether a reconfig must leave at least two voters.
        eager_acl_check: whether the receiving server rejects unauthorized writes (`clients.eager_acl_check`).
        read_only_mode: whether a server without a leader serves reads, in local sessions.
        local_sessions: whether new sessions are local to this server.
        local_sessions_upgrading: whether a local session becomes global when it creates an ephemeral znode. Otherwise
        that create fails.
        go_over_ms: how long all members must have supported a newer version before the ensemble switches to it.
        given_up_zxids: the exclusive bounds of the zxids that clients may have seen before a backup was restored.
    """

    server_id: int = 1
    tick_ms: int = limits.TICK_MS
    session_timeout_ms_min: int = limits.TICK_MS * limits.SESSION_TIMEOUT_TICKS_MIN
    session_timeout_ms_max: int = limits.TICK_MS * limits.SESSION_TIMEOUT_TICKS_MAX
    frame_bytes_max: int = limits.FRAME_BYTES_MAX
    outstanding_max: int = limits.OUTSTANDING_REQUESTS_MAX
    super_digest: str | None = None
    digest_algorithm: str = acls.DIGEST_ALGORITHM
    x509_super_user: str | None = None
    acl_schemes: frozenset[str] = acls.DEFAULT_SCHEMES
    ensemble_names: frozenset[str] = frozenset()
    required_schemes: frozenset[str] = frozenset()
    sasl: SaslSettings | None = None
    any_sasl_user: str | None = None
    skip_acl: bool = False
    is_owner: Callable[[Iterable[str], str], bool] | None = None
    close_root: bool = False
    inherit_acl: bool = False
    extended_types: bool = True
    enforce_quota: bool = False
    keeper_features_off: frozenset[Feature] = frozenset()
    availability_zone: str = ""
    reconfig_enabled: bool = False
    standalone_enabled: bool = True
    eager_acl_check: bool = False
    read_only_mode: bool = False
    local_sessions: bool = False
    local_sessions_upgrading: bool = False
    go_over_ms: int = field(default_factory=lambda: limits.VERSION_SWITCH_DELAY_MS)
    given_up_zxids: tuple[int, int] = (0, 0)
    container_check_interval_ms: int = limits.CONTAINER_CHECK_MS
    container_never_used_ms: int = limits.CONTAINER_UNUSED_MS
    container_reaps_per_minute: int = limits.CONTAINER_REAPS_PER_MINUTE
    throttle: TokenBucket = UNLIMITED
    requests: RequestLimits | None = None
    turn_ns: int = limits.TURN_NS
    window_ns: int = limits.WINDOW_NS
    output_bytes_max: int = limits.OUTPUT_BYTES_MAX
    deferred_bytes_max: int = limits.DEFERRED_BYTES_MAX
    close_session_paths_max: int = limits.CLOSE_SESSION_PATHS_MAX
    closing_batch_paths: int = limits.CLOSING_BATCH_PATHS
    crowd_watchers_min: int = limits.CROWD_WATCHERS_MIN
    slices: SliceLimits = field(default_factory=SliceLimits)

    def is_authenticated(self, identities: Iterable[Identity]) -> bool:
        """Return whether a client with these identities satisfies `required_schemes`."""
        demanded = self.required_schemes
        return not demanded or any(identity.scheme in demanded for identity in identities)
