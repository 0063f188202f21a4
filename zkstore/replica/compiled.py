"""Passes the replica's classes and limits to the C extension (`native`)."""

from __future__ import annotations

from zkstore import limits, native
from zkstore.common.checksum import crc32
from zkstore.model import deferred_counts, paths, sessions
from zkstore.model.acl import OPEN_ACL
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.tree import Tree
from zkstore.model.watches import Watches
from zkstore.protocol.messages import FORWARD, Forward
from zkstore.replica import learning
from zkstore.replica.clients import replies, requests
from zkstore.replica.connection import ClientConnection
from zkstore.replica.leading import leader
from zkstore.replica.leading.origins import Origins
from zkstore.replica.outstanding import NEW_ZNODE, Outstanding
from zkstore.replica.proposal import Proposal, RemoteRequester
from zkstore.replica.role import UNKNOWN_TXN
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.state import ReplicaState
from zkstore.replica.stats import Stats
from zkstore.replica.waiting import ConnectionState, Deferred


def bind(replica_class: type[ReplicaState]) -> None:
    """Bind the classes and constants. If a class lacks a slot that the extension uses, the extension is disabled."""
    classes = (
        ClientConnection,
        Deferred,
        Stats,
        Forward,
        Origins,
        Outstanding,
        Proposal,
        RemoteRequester,
        ReplicaSettings,
        Tree,
    )
    more = Watches, deferred_counts.DeferredCounts, leader.LeaderRole, learning.LearnerRole, sessions.SessionTracker
    native.bind(
        **{each.__name__: each for each in (*classes, *more)},
        Replica=replica_class,
        Session=sessions.TrackedSession,
        SERVING=ConnectionState.SERVING,
        ENDED=ConnectionState.ENDED,
        CONFIG=paths.CONFIG,
        ROOT=paths.ROOT,
        QUOTA_ROOT=QUOTA_ROOT,
        OPEN_ACL=OPEN_ACL,
        NEW_ZNODE=NEW_ZNODE,
        UNKNOWN_TXN=UNKNOWN_TXN,
        FORWARD=FORWARD,
        PERSISTENT_END=leader.PERSISTENT_END,
        SEQUENTIAL_END=leader.SEQUENTIAL_END,
        LONG_BYTES=deferred_counts.LONG_BYTES,
        LARGE_BYTES=requests.LARGE_BYTES,
        BACKPRESSURE_INTERVAL=requests.BACKPRESSURE_INTERVAL,
        SOFT_UNSENT_BYTES=requests.SOFT_UNSENT_BYTES,
        HEAVY_WRITES_BYTES=requests.HEAVY_WRITES_BYTES,
        DEFERRED_BYTES_MAX=limits.DEFERRED_BYTES_MAX,
        FORWARD_BATCH_BYTES=learning.FORWARD_BATCH_BYTES,
        serve_deferred=replies.serve_deferred,
        is_blocked=requests.is_blocked,
        crc32=crc32,
    )
