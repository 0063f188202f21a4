"""Mirrors over the client protocol: a subtree as of one zxid, and then every change after it.

**Finding out.** Apache's servers hang up after an unknown opcode. So a client first asks `exists` of `PROBE`, a path
that no znode can have. A server that offers mirrors answers with a Stat, and all others with an error. The answer holds
for that connection only.

**Requests** have the opcode `MIRROR` and a `MirrorRequest`. Each takes effect when it is read, and gets an empty answer
in its turn. The client chooses a `number` for each mirror of a connection. An OPEN for which the server has no memory
now is answered with ThrottledOp.

    OPEN    start a stream of `path`. With the `zxid` and `ticket` of an earlier frame, go on after that frame.
    MORE    the client has dealt with `taken_bytes` more of the stream. The server sends `WINDOW_BYTES` ahead at most.
    MARK    send a frame with the server's zxid, even if nothing in the subtree has changed.
    CLOSE   end the stream. It also ends with its connection.

**Frames** of the stream come unasked, as watch events do. They have a ReplyHeader with the xid `XID_MIRROR`, then
`HEAD` (number, `Status`, ticket), and then a list of entries in msgpack:

    CREATED   zxid, path, data, time in ms, ephemeral owner
    SET       zxid, path, data, time in ms, version
    DELETED   zxid, path
    COUNTED   zxid, path, 1 or -1     a child that the client may not read came or went
    ACL_SET   zxid, path, aversion
    REPLACED  zxid, path, has_gap     the ROWS that follow are all that the client may read at and below the path
    ROWS      paths, images           parents first; an image is the body of a getData answer

The client works out each Stat from these, as a server does from its log. It keeps entries aside until a frame comes
whose status is BEHIND or CURRENT. Its copy is then the subtree as of that frame's zxid, so a multi arrives whole.

A new stream starts with REPLACED. So does one that the server cannot resume, and `has_gap` then says that changes were
missed. REPLACED also comes when an ACL or a log-in opens or closes a part of the subtree. A client gets a znode if it
may read that znode and all above it, up to the mirror's path.

**A ticket** shows that the client has been at that zxid, with the same rights, and that the history is still the same
one. Its first half is a hash of the log's CRC there, the path and the client's identities, so every server of the
ensemble can check it. Its second half is a seal, made with a key that only the issuing process has.

A server without history shows its CRCs to nobody, and trusts the first half. It checks wrong ones slowly, because a CRC
has only 32 bits. A server with history shows CRCs in its slices, so it trusts only its own seal. For any other ticket
it sends no more than history would: if a znode of the gap is gone, the stream starts with REPLACED.
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from typing import Final, NamedTuple

from zkstore.wire import jute
from zkstore.wire.jute import Reader

MIRROR: Final = 0x7A6B6D72
"""The opcode: "zkmr"."""

XID_MIRROR: Final = -0x7A6B
PROBE: Final = b"/zookeeper/./mirror"
WINDOW_BYTES: Final = 256 << 10
MIRRORS_MAX: Final = 4096
"""On one connection."""

TICKET_BYTES: Final = 16
HEAD: Final = Struct(f">iB{TICKET_BYTES}s")

# Plain numbers, because each change is compared with them.
CREATED: Final = 1
SET: Final = 2
DELETED: Final = 3
COUNTED: Final = 4
ACL_SET: Final = 5
REPLACED: Final = 6
ROWS: Final = 7

_FIXED: Final = Struct(">iiqi")


class Verb(IntEnum):
    """What a request asks for."""

    OPEN = 1
    MORE = 2
    MARK = 3
    CLOSE = 4


class Status(IntEnum):
    """What a frame says of its stream. From OVERRUN on, the stream has ended."""

    PARTIAL = 0  # more entries of the same moment follow
    BEHIND = 1  # a whole moment; the server has later ones
    CURRENT = 2  # a whole moment, and the server's newest
    OVERRUN = 3  # too much waited for the client; it opens the stream again, after the last whole moment
    TOO_EARLY = 4  # the server has not reached the client's zxid yet
    CLOSED = 5  # the client may not read the znode at the path; only a new mirror is told so
    TOO_MANY = 6  # see MIRRORS_MAX


class MirrorRequest(NamedTuple):
    """The one record; what a verb does not need is empty. `zxid` is -1 for a client that has no copy yet."""

    verb: int
    number: int
    zxid: int = -1
    taken_bytes: int = 0
    path: bytes | None = None
    ticket: bytes | None = None

    @classmethod
    def decode(cls, reader: Reader) -> MirrorRequest:
        return cls(reader.int32(), reader.int32(), reader.int64(), reader.int32(), reader.buffer(), reader.buffer())

    def encode(self) -> bytes:
        return _FIXED.pack(*self[:4]) + jute.buffer(self.path) + jute.buffer(self.ticket)
