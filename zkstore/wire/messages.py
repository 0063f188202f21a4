"""What the servers of an ensemble say to each other: typed records that open with their kind.

Two ways lead from server to server:

    gossip   `Vote` only. Best effort: may be lost, doubled or overtaken; the newest counts.
    a link   between a learner, which dialled, and its leader. In order and without holes until it breaks, and
             nothing of it is believed afterwards.

The course of a link (learner on the left; in brackets what the Zab paper and ZooKeeper call it):

    Join            [CEPOCH, FOLLOWERINFO]   ->
                                             <-  NewEpoch    [NEWEPOCH, LEADERINFO]
    EpochAck        [ACK-E, ACKEPOCH]        ->
                                             <-  Truncate*, or SnapshotBegin SnapshotRows* SnapshotEnd, or neither
    Position  (after each Truncate and Snapshot) ->
                                             <-  Propose*    [DIFF], within a window that Ack opens
    Ack*                                     ->
                                             <-  NewLeader   [NEWLEADER], once the learner was sent all of the history
    NewLeaderAck                             ->
                                             <-  UpToDate    [UPTODATE]
                                             <-  Enrol       (a learner without a vote: it has one now)
    Ack*                                     ->
                                             <-  Propose*, Commit*

Meanwhile, at any time: Ping and Pong, and what `replica` has to say, which `zab` carries without a look inside:
Forward, Forwards, Revalidate, SyncRequest up, Revalidated, Synced down.
"""

# Without `from __future__ import annotations`, which would have so many records compile theirs from text at each start.

from typing import Final, NamedTuple, TypeAlias

(VOTE, JOIN, NEW_EPOCH, EPOCH_ACK, TRUNCATE, POSITION) = range(1, 7)
(SNAPSHOT_BEGIN, SNAPSHOT_ROWS, SNAPSHOT_END) = range(7, 10)
(PROPOSE, NEW_LEADER, NEW_LEADER_ACK, UP_TO_DATE, ACK, COMMIT) = range(10, 16)
(PING, PONG, HAND_OVER, REFUSAL) = range(16, 20)
(FORWARD, REVALIDATE, REVALIDATED, SYNC_REQUEST, SYNCED, FORWARD_LOCAL, ENROL, FORWARDS) = range(20, 28)
"""The kinds: the first field of every record. They never change their meaning; a new record gets a new number."""

VERSION: Final = 6
"""The version of these messages. `versions` says which ones a server speaks."""

ENSEMBLE_ID_BYTES: Final = 16
"""Random, so that no two ensembles share one."""

LOOKING: Final = 0
FOLLOWING: Final = 1
LEADING: Final = 2
OBSERVING: Final = 3
"""What a server says of itself in a Vote."""

FRESH: Final = 0
LEARNING: Final = 1
LOST: Final = 2
ENROLLED: Final = 3
"""What a server knows of its own past: that there is none; that it is being brought in step and has no vote yet; that
what it had was damaged; that it has kept all that it ever promised and acknowledged. See `zab.enrolment`."""


class Vote(NamedTuple):
    """Gossip of the election. `leader` is the candidate, or the leader that is established.

    `adopted_epoch` and `last_zxid` are the candidate's; of an established leader, its epoch and 0.
    """

    kind: int
    sender: int
    state: int
    round: int
    leader: int
    adopted_epoch: int
    last_zxid: int
    config_version: int


class Join(NamedTuple):
    """A learner's first word. `ensemble_id` is b"" where none was agreed on yet; `enrolment` is one of the above.

    `version` is the highest that both the learner and its leader speak; `wish` the CRC-32 of the members that its
    server lines name, 0 where those do not count.
    """

    kind: int
    version: int
    server_id: int
    ensemble_id: bytes
    promised_epoch: int
    config_version: int
    enrolment: int = ENROLLED
    wish: int = 0


class NewEpoch(NamedTuple):
    """The epoch that the leader wants to lead; to be promised on disk before it is answered."""

    kind: int
    epoch: int
    ensemble_id: bytes


class EpochAck(NamedTuple):
    """The promise is on disk. `adopted_epoch` is -1 if this epoch had been promised before, and then does not count."""

    kind: int
    epoch: int
    adopted_epoch: int
    last_zxid: int
    last_crc: int


class Truncate(NamedTuple):
    """Remove every segment that ends after `zxid`; answered by Position."""

    kind: int
    zxid: int


class Position(NamedTuple):
    """Where the learner's log ends now; on disk."""

    kind: int
    last_zxid: int
    last_crc: int


class SnapshotBegin(NamedTuple):
    """A whole tree follows, as of `zxid`, the end of a segment with that CRC; it replaces what the learner had."""

    kind: int
    zxid: int
    crc: int
    digest: int


class SnapshotRows(NamedTuple):
    """Some rows of the tree: (key, value) as the store that sends them hands them out."""

    kind: int
    rows: tuple[tuple[bytes, bytes], ...]


class SnapshotEnd(NamedTuple):
    """All rows were sent; `sessions` as (session id, timeout in ms, password). Answered by Position once installed."""

    kind: int
    sessions: tuple[tuple[int, int, bytes], ...]


class Propose(NamedTuple):
    """One segment, unchanged, to be logged; and how far the leader has committed.

    `claims` are answers to what this learner itself forwarded: (index of the txn in the segment, ticket, error code,
    body of the answer where the request failed).
    """

    kind: int
    segment: bytes
    committed_zxid: int
    claims: tuple[tuple[int, int, int, bytes], ...]


class NewLeader(NamedTuple):
    """The history that the leader leads with ends at (`last_zxid`, `last_crc`); the learner has been sent all of it."""

    kind: int
    epoch: int
    last_zxid: int
    last_crc: int


class Enrol(NamedTuple):
    """The learner of that epoch has a vote from now on, whatever it has forgotten."""

    kind: int
    epoch: int


class NewLeaderAck(NamedTuple):
    """That history is on disk here, and `epoch` is adopted on disk."""

    kind: int
    epoch: int


class UpToDate(NamedTuple):
    """A quorum has adopted the epoch: serve clients once all up to `committed_zxid` is applied."""

    kind: int
    epoch: int
    committed_zxid: int


class Ack(NamedTuple):
    """Everything up to `zxid` is on disk."""

    kind: int
    zxid: int


class Commit(NamedTuple):
    """Everything up to `zxid` is committed."""

    kind: int
    zxid: int


class Ping(NamedTuple):
    """The leader lives. `probe` counts up; its echo by a quorum proves that nobody else led when it was sent."""

    kind: int
    probe: int
    committed_zxid: int


class Pong(NamedTuple):
    """The learner lives. `touched` are sessions whose clients were heard of here since the last Pong; `is_tight` says
    that it is at the limit of its memory."""

    kind: int
    probe: int
    applied_zxid: int
    touched: tuple[int, ...]
    is_tight: bool = False


class HandOver(NamedTuple):
    """The leader stops leading, in order; `designated` holds all that was committed and should be voted for."""

    kind: int
    designated: int


class Refusal(NamedTuple):
    """The link is about to be closed, and why; for the learner's log."""

    kind: int
    reason: str


class Forward(NamedTuple):
    """A client's write, to be proposed by the leader. `ticket` counts up per link; claims name it.

    `opcode` is the request's, `identities` are the (scheme, id) that the client has proved: the first is the address
    that it comes from, and `port` the port there. A request for a new session has the opcode CREATE_SESSION, and in
    `body` the session's timeout and password as `replica` packs them.

    Of the kind FORWARD_LOCAL if nobody but the learner knows the session: the learner vouches for it.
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
    """About how much these identities add to a message."""
    return sum(len(scheme) + len(name.encode()) for scheme, name in identities)


class Forwards(NamedTuple):
    """Several of them, in order: what a learner's clients asked for at once. It costs both sides half as much."""

    kind: int
    forwards: tuple[Forward, ...]


class Revalidate(NamedTuple):
    """A client wants its session back at the learner: is it alive, is that its password? It then moves there.

    `identities` and `port` as in Forward.
    """

    kind: int
    ticket: int
    session_id: int
    timeout_ms: int
    password: bytes
    identities: tuple[tuple[str, str], ...] = ()
    port: int = 0


class Revalidated(NamedTuple):
    """The answer; `timeout_ms` is 0 where the session is gone or not this client's."""

    kind: int
    ticket: int
    timeout_ms: int


class SyncRequest(NamedTuple):
    """A client's sync: tell me when I have been told of everything that was committed before this."""

    kind: int
    ticket: int


class Synced(NamedTuple):
    """The answer: once all up to `zxid` is applied here, reads are fresh."""

    kind: int
    ticket: int
    zxid: int


LinkMessage: TypeAlias = (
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
)
Message: TypeAlias = Vote | LinkMessage
