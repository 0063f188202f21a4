"""The mirror protocol, a zkstore extension that streams a subtree at one zxid, followed by every later change.

**Detection.** Apache's servers close the connection on an unknown opcode. So a client first calls `exists` on the
illegal `DETECTION_PATH`. A server that offers mirrors replies with a Stat, and any other server replies with an error.
The result is valid only for that connection.

**Requests** have the opcode `MIRROR` and a `MirrorRequest`. Each takes effect when it is read, and gets an empty reply
in the usual order. The client picks a `number` for each mirror on a connection. If the server lacks the memory for an
OPEN, it replies ThrottledOp.

    OPEN    start a stream of `path`, or resume after the frame that had this `zxid` and resume `ticket` (see below)
    MORE    the client has consumed `taken_bytes` more; the server sends at most `WINDOW_BYTES` ahead
    MARK    send a frame with the server's zxid, even if the subtree has not changed
    CLOSE   end the stream, which also ends with its connection

**Frames** are pushed like watch events. They have a ReplyHeader with the xid `XID_MIRROR`, then `HEAD` (number,
`Status`, ticket), and then a msgpack list of entries:

    CREATED   zxid, path, data, time in ms, ephemeral owner
    SET       zxid, path, data, time in ms, version
    DELETED   zxid, path
    COUNTED   zxid, path, 1 or -1     a child that the stream omits was created or deleted
    ACL_SET   zxid, path, aversion
    REPLACED  zxid, path, has_gap     the following ROWS are all that the client may read at and below the path
    ROWS      paths, images           parents first; a znode's image is the body of its getData reply

The client derives each Stat from these entries, as a server does from its log. It buffers the entries until a frame has
the status BEHIND or CURRENT. Its copy is then the subtree at that frame's zxid, so a multi arrives atomically.

A new stream starts with REPLACED. So does a stream that the server cannot resume, and `has_gap` then shows that changes
were missed. REPLACED is also sent when an ACL change or an authentication reveals or hides part of the subtree. A
client gets a znode if it may read that znode and all its ancestors up to the mirror's path.

**A depth** in OPEN limits the stream to that many levels below the path. A create or a delete just below them arrives
as COUNTED, so every Stat stays right. This is version 2 of the request. Version 1 ends before the depth, and its
servers ignore that field and send all levels. So a client applies `Levels` too, and need not know the server's version.
A ticket does not depend on the depth, and is valid on both kinds of server.

**A resume ticket** proves that the client has reached that zxid, with the same rights and in the same history. Its
first half is a hash of the log's CRC at that zxid, the path and the client's identities, which any server of the
ensemble can check. Its second half is a seal, made with a key that only the issuing process has.

A server that does not serve `history` requests never reveals its CRCs, so it trusts a ticket's first half. It checks
wrong tickets slowly, because a CRC has only 32 bits, and could be guessed.

A server that does serve `history` requests reveals CRCs in its replies, so it trusts only tickets with its own seal.
For any other ticket, it sends no more than a history request would show. So if a missed change concerns a znode that no
longer exists, the stream starts with REPLACED.
"""

from collections.abc import Sequence
from enum import IntEnum
from struct import Struct
from typing import Any, Final, NamedTuple

from zkstore.model.paths import ROOT, parent_of
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader

MIRROR: Final = 0x7A6B6D72
"""The opcode: "zkmr"."""

XID_MIRROR: Final = -0x7A6B
DETECTION_PATH: Final = b"/zookeeper/./mirror"
WINDOW_BYTES: Final = 256 << 10
MIRRORS_MAX: Final = 4096
"""The most mirrors on one connection."""

ALL_LEVELS: Final = 0x7FFFFFFF
"""The depth of a mirror of a whole subtree."""

TICKET_BYTES: Final = 16
HEAD: Final = Struct(f">iB{TICKET_BYTES}s")

# Plain ints are faster than an enum, and every change is compared with these.
CREATED: Final = 1
SET: Final = 2
DELETED: Final = 3
COUNTED: Final = 4
ACL_SET: Final = 5
REPLACED: Final = 6
ROWS: Final = 7

type Entry = Sequence[Any]

_FIXED: Final = Struct(">iiqi")


class Verb(IntEnum):
    """The operation of a MirrorRequest."""

    OPEN = 1
    MORE = 2
    MARK = 3
    CLOSE = 4


class Status(IntEnum):
    """The state of the stream, as reported in a frame. OVERRUN and higher values end the stream."""

    PARTIAL = 0  # more entries for the same zxid follow
    BEHIND = 1  # consistent at this zxid, but the server has later changes
    CURRENT = 2  # consistent at the server's newest zxid
    OVERRUN = 3  # the client fell too far behind, and must resume from its last consistent zxid
    TOO_EARLY = 4  # the server has not reached the client's zxid yet
    CLOSED = 5  # the client may not read the mirror's root; sent only for a new mirror
    TOO_MANY = 6  # see MIRRORS_MAX


class MirrorRequest(NamedTuple):
    """The request for all verbs. Unused fields are empty, and `zxid` is -1 if the client has no copy yet."""

    verb: int
    number: int
    zxid: int = -1
    taken_bytes: int = 0
    path: bytes | None = None
    ticket: bytes | None = None
    depth: int = ALL_LEVELS

    @classmethod
    def decode(cls, reader: Reader) -> MirrorRequest:
        fields = reader.int32(), reader.int32(), reader.int64(), reader.int32(), reader.buffer(), reader.buffer()
        return cls(*fields, depth=reader.int32() if reader.remaining else ALL_LEVELS)

    def encode(self) -> bytes:
        fixed = _FIXED.pack(self.verb, self.number, self.zxid, self.taken_bytes)
        return fixed + jute.buffer(self.path) + jute.buffer(self.ticket) + jute.int32(self.depth)


class Levels(NamedTuple):
    """The part of the subtree at `top` that a mirror has: the znodes that are at most `depth` levels below it."""

    top: bytes
    depth: int = ALL_LEVELS

    @property
    def are_all(self) -> bool:
        return self.depth == ALL_LEVELS

    def left_below(self, path: bytes) -> int:
        """Return how many levels the mirror has below a path of the subtree. That is negative if it lacks the path."""
        return self.depth if path == self.top else self.depth - path.count(b"/", len(self.top)) - (self.top == ROOT)

    def of(self, entries: list[Entry]) -> list[Entry]:
        """Return what the mirror needs of these entries, which are not ROWS."""
        if self.are_all:
            return entries
        kept = []
        for entry in entries:
            kind, zxid, path = entry[:3]
            left = self.left_below(path)
            if left >= 0:
                kept.append(entry)
            elif left == -1 and kind in (CREATED, DELETED):
                kept.append((COUNTED, zxid, parent_of(path), 1 if kind == CREATED else -1))
        return kept
