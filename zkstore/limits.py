"""Every bound in zkstore, each with its reason. A constant here, a configuration key only where people need one."""

from typing import Final

# --- what one client may send ---------------------------------------------------------------------

FRAME_BYTES_MAX: Final = 0xFFFFF
"""Largest client frame without its length prefix; Apache's default `jute.maxbuffer`, which clients apply, too."""

SERVED_BYTES_MAX: Final = 32 << 20
"""Largest answer that grows with the number of znodes: the names of two million children. Apache's server has no bound;
its Java client takes answers of up to its own `jute.maxbuffer`, all others whatever comes. Go's list 10,000 children
with names of 2,000 bytes when they are tested."""

UNSENT_BYTES_MAX: Final = 2 * SERVED_BYTES_MAX
"""Answers waiting for one client that does not read. Two of the largest: a pipelining reader on a slow link fits, a
client that never reads is cut off before it costs more memory than the znodes it asked for. Where `jute.maxbuffer`
allows larger znodes, it is two of these."""

DEFERRED_BYTES_MAX: Final = UNSENT_BYTES_MAX // 4
"""Answers to one client's reads that wait for its own writes: all are made at once when these are done, so the client
is not read any further until then. With one more of the largest they stay within `UNSENT_BYTES_MAX`."""

LONG_REQUESTS_BYTES_MAX: Final = 128 << 20
"""Requests longer than `FRAME_BYTES_MAX` on their way at once, all clients' together; one alone may be longer."""

EXPANDED_ACL_BYTES_MAX: Final = FRAME_BYTES_MAX
"""An ACL in which `auth` was replaced by the client's identities: as long as one that a client could write out."""

MULTI_ACL_FRAMES_MAX: Final = 2
"""All ACLs of one multi, expanded, may be as long as so many frames: `auth` for one user fits into any multi."""

WAITING_REQUESTS_MAX: Final = 10_000
"""Requests of one connection that wait for its own writes; at this point the connection is not read until answers
went out. Clients pipeline tens; this only bounds memory."""

RECEIVE_BYTES: Final = 1 << 16
"""Read from one socket in one turn: several hundred pipelined requests, and small enough that a thousand busy
connections take turns within milliseconds."""

HANDSHAKE_TIMEOUT_MS: Final = 10_000
"""A connection that has not sent its ConnectRequest by then is closed (Apache: `nio.sessionlessCnxnTimeout`)."""

CONNECTIONS_PER_ADDRESS_MAX: Final = 60
"""Default of `maxClientCnxns`; the same number and meaning as Apache's."""

# --- under the server's limit of memory -----------------------------------------------------------

CONNECTIONS_PARTS_MIN: Final = 3
CONNECTIONS_PARTS_MAX: Final = 16
"""All connections together may hold a third of the limit while the tree leaves room, a sixteenth when it is full."""

CONNECTION_BYTES: Final = 4 << 10
TLS_CONNECTION_BYTES: Final = 64 << 10
INNER_CONNECTION_BYTES: Final = 128 << 10
"""What an idle connection counts as, with its session. OpenSSL keeps buffers of its own, and the page keeps a whole
client in the server's process for each visitor that writes."""

RESERVE_PARTS: Final = 32
RESERVE_BYTES_MAX: Final = 32 << 20
"""The limit divided by this is kept for small writes to a full tree: some thousand locks and registrations."""

SMALL_VALUE_BYTES_MAX: Final = 64 << 10
"""In a full tree, a value up to this length may replace one that is no shorter."""

MEMORY_NOTICE_EVERY_MS: Final = 10_000
"""A client can be refused thousands of times a second, and the log says so once in this time."""

# --- sessions -------------------------------------------------------------------------------------

TICK_MS: Final = 2_000
"""Default `tickTime`: what Apache's sample configuration and container image use."""

SESSION_TIMEOUT_TICKS_MIN: Final = 2
SESSION_TIMEOUT_TICKS_MAX: Final = 20
"""Defaults of min/maxSessionTimeout, in ticks, as Apache's."""

PASSWORD_BYTES: Final = 16
"""A session's password; the C client reads exactly this many."""

CONTAINER_CHECK_MS: Final = 60_000
CONTAINER_UNUSED_MS: Final = 300_000
CONTAINER_REAPS_PER_MINUTE: Final = 10_000
"""How often containers and TTL znodes are looked at, when a container that never had a child goes, and how many go at
most; Apache's numbers."""

# --- segments and the log -------------------------------------------------------------------------

SEGMENT_TXNS_MAX: Final = 4_096
"""Txns in one segment: bounds how long one LMDB commit and one turn of applying may take (some 40 ms)."""

SEGMENT_BYTES_MAX: Final = 8 << 20
"""Data in one segment; at least one frame of `FRAME_BYTES_MAX` always fits, because the check comes after the add."""

CLOSE_SESSION_BYTES_MAX: Final = FRAME_BYTES_MAX
"""Paths of ephemeral znodes in one closeSession: as much as one request may bring. What a session owns beyond that is
deleted before it, or a record could grow until no server can read it (ZOOKEEPER-4306)."""

HISTORY_BYTES_MAX: Final = 1 << 30
"""Default disk budget for log and snapshots before the newest checkpoint; the last verified way back always stays."""

ORIGINS_AGAIN_BYTES: Final = HISTORY_BYTES_MAX >> 5
"""After this much log, clients' origins are noted again: some 60 bytes for each."""

OUTSTANDING_REQUESTS_MAX: Final = 20_000
"""Writes proposed and not yet applied, over all connections; beyond it no connection with one outstanding is read."""

OUTSTANDING_BYTES_MAX: Final = 64 << 20
"""Requests of all those writes together, with the same effect: eight full segments, and no memory to speak of."""

SNAPSHOT_EVERY_S: Final = 60.0
"""The least time between two snapshots, unless the log grows fast. A snapshot costs a copy of the whole tree."""

CHECKPOINT_TXNS: Final = 100_000
"""Default `snapCount`: txns after which a checkpoint is due; replaying as many takes about a second."""

# --- servers among themselves ---------------------------------------------------------------------

PEER_PART_BYTES_MAX: Final = 64 << 10
"""Longer messages between servers travel in parts, so that a heartbeat waits for one part and not for a segment: 64 ms
on a link of 1 MB/s, and on a fast one too few parts to cost anything."""

PEER_HELLO_BYTES_MAX: Final = 2_048
"""Largest first frame of a connection between servers; four addresses fit, and a refusal with its reason. Only a proven
member may send more."""

PEER_HOST_BYTES_MAX: Final = 255
"""A host in that frame: as long as a name in the domain name system."""

PEER_VOTE_BYTES_MAX: Final = 1 << 10
"""Largest message of an election; a vote is a tenth of it."""

PEER_UNSENT_BYTES_MAX: Final = 128 << 20
"""Messages waiting for one server that does not read, beside the longest; then the link is closed. The window of the
catch-up and the snapshot's pace stay far below: it is reached by a mistake, not by a slow network."""

PEER_BULK_BYTES: Final = 1 << 20
"""A snapshot's rows are read on while less than this waits to be sent: some milliseconds of a fast network."""

PEER_HANDSHAKE_TIMEOUT_MS: Final = 5_000
"""For TLS, both introductions and the first word of a link; Apache's `cnxTimeout` has the same default."""

PEER_STRANGERS_MAX: Final = 64
"""Connections at the peer port that have not introduced themselves yet. One more makes way for itself by closing the
oldest from the address with most of them: members take a millisecond, connections that linger are no members."""

PEER_VOTES_PER_SECOND_MAX: Final = 1_000
"""Votes from one server; elections send some ten, at the very worst a hundred. More is a flood."""

GO_OVER_MS: Final = 60_000
"""How long all members of an ensemble must have been able to do more before it goes over to that: time to go back."""

PEER_SILENCE_TIMEOUT_MS: Final = 10_000
"""How long a peer's machine may leave sent bytes or the system's probes unanswered until the system closes the
connection; five ticks, as long as heartbeats are waited for by default."""

# --- agreement ------------------------------------------------------------------------------------

LEARNER_WINDOW_BYTES: Final = 16 << 20
"""Segments sent to one learner that it has not acknowledged: two of the largest, or the 100 ms that a disk may take
on a gigabit network. What does not fit is read from the log later."""

CATCH_UP_TXNS_MAX: Final = 200_000
"""A learner that lacks no more txns than this is always sent them: some two seconds of its processor, and it keeps its
own history. Beyond that, one that lacks more than two for each znode is sent the tree, which takes it less time."""

FORWARDED_BYTES_MAX: Final = PEER_UNSENT_BYTES_MAX // 4
"""Requests that a learner has sent to its leader, and that have not come back. Further ones wait at the learner, so
that no crowd of clients fills the link up to `PEER_UNSENT_BYTES_MAX`."""

WAITING_IDENTITIES_BYTES_MAX: Final = 4 << 20
"""A connection's identities travel with each of its writes. It is not read while its waiting requests carry more."""

IN_FLIGHT_SEGMENTS_MAX: Final = 64
IN_FLIGHT_BYTES_MAX: Final = 64 << 20
"""Proposed segments that are not yet committed and on the leader's own disk. Enough to keep disks and links busy;
what comes meanwhile gathers in the next segment, which costs no more than a small one."""

EPOCH_COUNTER_MAX: Final = 0xFFFFFFFF - (1 << 20)
"""The last zxids of an epoch at which its leader asks for a new one; what is already numbered fits fifty times."""

EPOCH_MAX: Final = 0x7FFFFFFF
"""zxids are signed 64-bit integers for clients, so an epoch has 31 bits."""

LEARNERS_MAX: Final = 256
"""Links of learners at one leader: as many as there are server ids. Each costs a place in the log and no queue."""

WAITING_LINKS_MAX: Final = 64
"""Learners that dialled before this server knew that it leads; more are turned away and dial again."""

PEER_MESSAGE_BYTES_MAX: Final = (2 << 30) + (64 << 20)
"""One message between servers: the largest segment with a `jute.maxbuffer` of up to 1 GiB, for a multi may copy a
request into several txns; or a snapshot's sessions, a million of them. Members are trusted with this much memory; a
server that has proved nothing yet is not."""

PEER_LIST_MAX: Final = 1 << 20
"""Entries of one list in a message between servers (sessions of a snapshot, claims); only bounds memory."""

PEER_TEXT_BYTES_MAX: Final = 4_096
"""A reason, a scheme or an identity in a message between servers."""

IDENTITIES_MAX: Final = 256
"""Identities that one client may prove. They go to the leader with each of its writes; most clients have two."""

# --- what is kept to answer sooner ----------------------------------------------------------------

LISTINGS_BYTES_MAX: Final = 16 << 20
"""Encoded answers to getChildren of large parents: one parent with a million children, or a hundred parents with
10,000 children each. What holds the smallest of them together takes as much again."""

# --- the client library ---------------------------------------------------------------------------

FIRST_ANSWER_BYTES_MAX: Final = 1 << 10
"""What a server says first is a ConnectResponse of some forty bytes. A port that sends more, as one for TLS or HTTP
seems to, is no ZooKeeper server. Later answers are as long as the server's znodes, so the client sets no bound."""

WATCH_EVENTS_MAX: Final = 10_000
"""Events that one `Watch` keeps for a user who does not take them: a burst fits, a forgotten watch stays small."""

SET_WATCHES_BYTES_MAX: Final = 128 << 10
"""Paths in one setWatches after a reconnect: as the Java client, far enough below `FRAME_BYTES_MAX`."""
