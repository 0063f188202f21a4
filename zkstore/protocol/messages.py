"""The messages between the servers of an ensemble. Each is a typed record whose first field is its kind.

Servers communicate in two ways:

    gossip   carries `Vote`, best effort. Votes may be lost, duplicated or reordered, and the newest counts. It also
             carries `Query`, `QueryReply` and the messages of `replica.leases`, which `consensus` never sees.
    a link   connects a learner, which dials, to its leader. Messages arrive in order and without gaps until the
             link breaks, and are ignored after that.

A link proceeds as follows. The learner is on the left, and the names from the Zab paper and ZooKeeper are in brackets.

    Join            [CEPOCH, FOLLOWERINFO]   ->
                                             <-  NewEpoch    [NEWEPOCH, LEADERINFO]
    EpochAck        [ACK-E, ACKEPOCH]        ->
                                             <-  Truncate*, or SnapshotBegin SnapshotRows* SnapshotEnd, or neither
    Position  (after each Truncate and Snapshot) ->
                                             <-  Propose*    [DIFF], within a window that Ack advances
    Ack*                                     ->
                                             <-  NewLeader   [NEWLEADER], once the whole history has been sent
    NewLeaderAck                             ->
                                             <-  UpToDate    [UPTODATE]
                                             <-  Enrol       (only to a learner that could not vote until now)
    Ack*                                     ->
                                             <-  Propose*, LeaderAck*, Commit*

Ping and Pong may be sent at any time. So may the messages of `replica`, which `consensus` relays without interpreting
them: Forward, Forwards, Revalidate and SyncRequest to the leader, Revalidated and Synced back, and Touch and Touched
in both directions.

A `ticket` is the number that a sender gives to its request, and that the reply repeats.
"""

# `from __future__ import annotations` is omitted: every NamedTuple would compile its annotations at each start.

from typing import Final, NamedTuple

(VOTE, JOIN, NEW_EPOCH, EPOCH_ACK, TRUNCATE, POSITION) = range(1, 7)
(SNAPSHOT_BEGIN, SNAPSHOT_ROWS, SNAPSHOT_END) = range(7, 10)
(PROPOSE, NEW_LEADER, NEW_LEADER_ACK, UP_TO_DATE, ACK, COMMIT) = range(10, 16)
(PING, PONG, HAND_OVER, REFUSAL) = range(16, 20)
(FORWARD, REVALIDATE, REVALIDATED, SYNC_REQUEST, SYNCED, FORWARD_LOCAL, ENROL, FORWARDS) = range(20, 28)
LEADER_ACK: Final = 28
(QUERY, QUERY_REPLY) = range(29, 31)
(TOUCH, TOUCHED, EXPIRY_CHECK, EXPIRY_REPLY) = range(31, 35)
"""The message kinds. A number never changes its meaning, so a new message gets a new number."""

VERSION: Final = 9
"""The protocol version of these messages. `versions` defines which versions a server speaks."""

ENSEMBLE_ID_BYTES: Final = 16
"""An ensemble's id is random, so that no two ensembles share one."""

LOOKING: Final = 0
FOLLOWING: Final = 1
LEADING: Final = 2
OBSERVING: Final = 3
"""The states that a server reports in a Vote."""

FRESH: Final = 0
LEARNING: Final = 1
LOST: Final = 2
ENROLLED: Final = 3
"""The enrolment states: no data, catching up without a vote, data lost, and data intact. See `consensus.enrolment`."""


class EpochStart(NamedTuple):
    """Describes the first txn of an epoch.

    Attributes:
        prev_zxid: The zxid before that txn.
        time_ms: The txn's time. It tells apart two histories that have used the same epoch.
        sets_members: Whether the txn stores members that no earlier quorum has agreed on: an ensemble's first members,
            or members that an operator has forced.
    """

    epoch: int
    prev_zxid: int
    time_ms: int
    sets_members: bool


class Writes(NamedTuple):
    """A count of the clients' writes in a part of a log.

    Attributes:
        found: The number of writes among the txns that were read.
        unread: The number of txns that were not read, because they are purged, damaged or not reached yet. These may be
            writes too.
        since_ms: The time of the first write that was found.
    """

    found: int
    unread: int
    since_ms: int


class Lineage(NamedTuple):
    """An outline of the sender's history, for `consensus.forks`.

    The last three fields are filled in only if the receiver's history has forked from the sender's.

    Attributes:
        starts: The sender's newest epochs that have txns, oldest first.
        config_version: The version of its committed membership, or 0.
        is_outsider: The sender has data, but has not joined an ensemble.
        is_moving: All addresses in its `server.N` lines differ from the committed ones.
        written_ms, served_ms: Unused. They stay because fields count by their position.
        has_leader: The sender has a leader, or has only just lost it.
        members_crc: The CRC of its `server.N` lines if it is moving, and otherwise of its committed members.
        is_waiting: The sender has stopped serving, in favour of the other side of a fork.
        source: The arguments with which `zkstore diff` reads the sender's tree: its client address while it serves, and
            otherwise its data directory and any separate log directory.
        writes: The sender's writes that the receiver lacks, or None until they are counted.
    """

    starts: tuple[EpochStart, ...]
    last_zxid: int
    committed_zxid: int
    promised_epoch: int
    adopted_epoch: int
    config_version: int
    is_outsider: bool = False
    is_moving: bool = False
    written_ms: int = 0
    served_ms: int = 0
    has_leader: bool = False
    members_crc: int = 0
    is_waiting: bool = False
    source: tuple[str, ...] = ()
    writes: Writes | None = None


class Vote(NamedTuple):
    """An election notification. `leader` is the candidate, or the established leader.

    `adopted_epoch` and `last_zxid` are the candidate's. For an established leader, they are its epoch and 0.
    """

    kind: int
    sender: int
    state: int
    round: int
    leader: int
    adopted_epoch: int
    last_zxid: int
    config_version: int
    lineage: Lineage | None = None


class Join(NamedTuple):
    """A learner's first message. `ensemble_id` is b"" if it has none yet, and `enrolment` is its enrolment state.

    `version` is the learner's protocol version. `local_members_crc` is the CRC-32 of the learner's locally
    configured members, or 0 if its local configuration does not apply.
    """

    kind: int
    version: int
    server_id: int
    ensemble_id: bytes
    promised_epoch: int
    config_version: int
    enrolment: int = ENROLLED
    local_members_crc: int = 0
    lineage: Lineage | None = None


class NewEpoch(NamedTuple):
    """The leader's proposed epoch. The learner must persist its promise before it replies."""

    kind: int
    epoch: int
    ensemble_id: bytes
    lineage: Lineage | None = None


class EpochAck(NamedTuple):
    """Confirms a durable promise. `adopted_epoch` is -1 if the epoch was promised before, so the ack does not count."""

    kind: int
    epoch: int
    adopted_epoch: int
    last_zxid: int
    last_crc: int


class Truncate(NamedTuple):
    """Tells the learner to remove every segment that ends after `zxid`. The reply is Position."""

    kind: int
    zxid: int


class Position(NamedTuple):
    """Reports the end of the learner's log on disk."""

    kind: int
    last_zxid: int
    last_crc: int


class SnapshotBegin(NamedTuple):
    """Starts a snapshot that replaces the learner's state. It holds the tree at the log position (`zxid`, `crc`).

    `size_bytes` is the estimated size of all rows.
    """

    kind: int
    zxid: int
    crc: int
    digest: int
    size_bytes: int | None = None


class SnapshotRows(NamedTuple):
    """A batch of snapshot rows, as (key, value) pairs from the sender's store."""

    kind: int
    rows: tuple[tuple[bytes, bytes], ...]


class SnapshotEnd(NamedTuple):
    """Ends a snapshot, with its sessions as (id, timeout in ms, password). The reply is Position, once installed."""

    kind: int
    sessions: tuple[tuple[int, int, bytes], ...]


class Propose(NamedTuple):
    """One segment for the learner to log unchanged, and the leader's commit point.

    `claims` matches txns to the requests that this learner forwarded. Each claim is (the txn's index in the segment,
    the Forward's ticket, the error code, a body). If the request failed, the body is that of the response. Otherwise it
    holds the request's outcomes (see `replica.outcomes`).
    """

    kind: int
    segment: bytes
    committed_zxid: int
    claims: tuple[tuple[int, int, int, bytes], ...]


class NewLeader(NamedTuple):
    """Announces that the leader's initial history has been sent, and ends at (`last_zxid`, `last_crc`)."""

    kind: int
    epoch: int
    last_zxid: int
    last_crc: int


class Enrol(NamedTuple):
    """Tells a learner in this epoch that it may vote from now on, even if it had lost its data."""

    kind: int
    epoch: int


class NewLeaderAck(NamedTuple):
    """Confirms that the initial history and the adopted `epoch` are on the learner's disk."""

    kind: int
    epoch: int


class UpToDate(NamedTuple):
    """Announces that a quorum has adopted the epoch. The learner may serve once it has applied `committed_zxid`.

    `patient_ms` is optional. It says for how much longer the learner should assume that a silent leader is slow rather
    than dead (see `consensus.suspicion`).
    """

    kind: int
    epoch: int
    committed_zxid: int
    patient_ms: int | None = None


class Ack(NamedTuple):
    """Confirms that everything up to `zxid` is on the learner's disk."""

    kind: int
    zxid: int


class LeaderAck(NamedTuple):
    """Confirms that everything up to `zxid` is on the leader's disk.

    It is sent to a follower that forms a quorum together with the leader. The txns are committed as soon as they are on
    that follower's disk too, so the follower gets no Commit for them.
    """

    kind: int
    zxid: int


class Commit(NamedTuple):
    """Announces that everything up to `zxid` is committed."""

    kind: int
    zxid: int


class Ping(NamedTuple):
    """The leader's heartbeat.

    `probe` is an increasing number. If a quorum echoes it, no other server was leading when the Ping was sent.
    """

    kind: int
    probe: int
    committed_zxid: int


class Pong(NamedTuple):
    """The learner's heartbeat reply.

    `touched` lists the sessions that were active since the last Pong. While a voter reports `is_at_memory_limit`, the
    leader refuses writes that grow the tree.
    """

    kind: int
    probe: int
    applied_zxid: int
    touched: tuple[int, ...]
    is_at_memory_limit: bool = False


class HandOver(NamedTuple):
    """Announces a graceful end of leadership. `designated` has every committed txn, and should get the votes."""

    kind: int
    designated: int


class Refusal(NamedTuple):
    """Gives the reason why the link is about to be closed, for the learner's diagnostic log."""

    kind: int
    reason: str


class Forward(NamedTuple):
    """A client's write for the leader to propose. `ticket` increases per link, and is echoed in `Propose.claims`.

    `identities` are the client's (scheme, id) pairs. The first pair holds the client's address, and `port` is the
    client's port. A request for a new session has the opcode CREATE_SESSION, and its `body` holds the timeout and
    password as `replica` packs them.

    The kind is FORWARD_LOCAL for a local session, which only the learner knows and vouches for.
    """

    kind: int
    ticket: int
    session_id: int
    xid: int
    opcode: int
    body: bytes
    identities: tuple[tuple[str, str], ...]
    port: int = 0


def identities_bytes(identities: tuple[tuple[str, str], ...]) -> int:
    """Estimate how many bytes these identities add to a message."""
    return sum(len(scheme) + len(name.encode()) for scheme, name in identities)


class Forwards(NamedTuple):
    """A batch of Forwards in order, which is cheaper for both sides than separate messages."""

    kind: int
    forwards: tuple[Forward, ...]


class Revalidate(NamedTuple):
    """Asks the leader to check a reconnecting client's session and password, and to move the session to this learner.

    `identities` and `port` are as in Forward.
    """

    kind: int
    ticket: int
    session_id: int
    timeout_ms: int
    password: bytes
    identities: tuple[tuple[str, str], ...] = ()
    port: int = 0


OVERTAKEN: Final = -1
"""A special value of `Revalidated.timeout_ms`.

It means that the client has meanwhile resumed its session at another server.
"""


class Revalidated(NamedTuple):
    """The reply to Revalidate. `timeout_ms` is 0 if the session is gone or does not belong to this client.

    `zxid` identifies the no-op txn that marks the session's move, if the leader has proposed one.
    """

    kind: int
    ticket: int
    timeout_ms: int
    zxid: int | None = None


class SyncRequest(NamedTuple):
    """A client's sync. The leader replies after sending everything that was committed before this request."""

    kind: int
    ticket: int


class Synced(NamedTuple):
    """The reply to SyncRequest. Reads are up to date once the learner has applied `zxid`."""

    kind: int
    ticket: int
    zxid: int


class Query(NamedTuple):
    """Asks another server for a report."""

    kind: int
    ticket: int
    body: bytes


class QueryReply(NamedTuple):
    """The reply to Query. `refusal` says why there is no body, or is empty."""

    kind: int
    ticket: int
    refusal: str
    body: bytes


class Touch(NamedTuple):
    """Tells a voter which sessions were active `age_ms` ago, and asks for grants (see `replica.leases`).

    A *grant* is a voter's promise not to agree to a session's expiry within the session's timeout.

    `sessions` groups the session ids by their timeout in ms. `resumed` lists the sessions whose clients are
    reconnecting. Only for these sessions can a new timeout shorten an earlier grant.
    """

    kind: int
    ticket: int
    age_ms: int
    sessions: tuple[tuple[int, tuple[int, ...]], ...]
    resumed: tuple[int, ...] = ()


class Touched(NamedTuple):
    """The reply to Touch: the sender will not agree to expire those sessions within their timeouts.

    If the leader sends it on a link, it stands for the grants of a whole quorum. `config_version` is the version of the
    newest membership in the sender's log.
    """

    kind: int
    ticket: int
    promised_epoch: int
    config_version: int | None = None


class ExpiryCheck(NamedTuple):
    """Asks a voter how long its grants for these sessions still last."""

    kind: int
    ticket: int
    session_ids: tuple[int, ...]


class ExpiryReply(NamedTuple):
    """The reply to ExpiryCheck, in the same order. A grant that has ended has a negative time."""

    kind: int
    ticket: int
    left_ms: tuple[int, ...]


LeaseMessage = Touch | Touched | ExpiryCheck | ExpiryReply
"""The messages of `replica.leases`."""

LinkMessage = (
    Join
    | NewEpoch
    | EpochAck
    | Truncate
    | Position
    | SnapshotBegin
    | SnapshotRows
    | SnapshotEnd
    | Propose
    | NewLeader
    | NewLeaderAck
    | Enrol
    | UpToDate
    | Ack
    | LeaderAck
    | Commit
    | Ping
    | Pong
    | HandOver
    | Refusal
    | Forward
    | Forwards
    | Revalidate
    | Revalidated
    | SyncRequest
    | Synced
    | Touch
    | Touched
)
Message = Vote | Query | QueryReply | LeaseMessage | LinkMessage
