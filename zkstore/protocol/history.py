"""The history request, a zkstore extension of the client protocol that a server must be configured to serve.

Its opcode is far from all of ZooKeeper's. The request is a jute record. The response body is msgpack, and after an
error it holds a readable message. A server without this feature replies UNIMPLEMENTED. `history.access` decides what a
client may see. A server that is not configured to serve history still answers the super user's requests of the
`BACKUP_KINDS`.

    FACTS       a dictionary that describes the available history; see `server.history.reader`
    RESOLVE     converts `text`, a zxid or a time, to a zxid
    GET         the znode `path` at `zxid`, as the body of a getData reply
    CHILDREN    [GET's body, [name, ...], whether more follow], for `path` at `zxid`, after the name `after`
    SLICE       a dictionary of znodes at `zxid` in path order, after the path `after`; always refused unless the
                requester may read the whole tree. If `path` is a `selection`, and the server finds those znodes without
                building the whole tree, the super user gets {"selected": [[path, record], ...]} instead
    SEGMENTS    [[segment, ...], whether that is all]: the raw segments after `zxid`; only for the super user
    EVENTS      [[[zxid, time in ms, event type, path], ...], last zxid searched, last zxid available]: the events
                that a persistent recursive watch on `path` would have delivered after `zxid`
    BACKED_UP   nil; tells the server that a backup of the tree at `zxid` is complete. Refused like SLICE
"""

from collections.abc import Iterable
from enum import IntEnum
from struct import Struct
from typing import Final, NamedTuple

from zkstore.protocol import jute
from zkstore.protocol.jute import Reader

HISTORY: Final = 0x7A6B7374
"""The opcode: "zkst"."""

NEWEST: Final = -1
"""The `zxid` that means the current state."""

_FIXED: Final = Struct(">iq")


class Kind(IntEnum):
    """The kind of history query."""

    FACTS = 1
    RESOLVE = 2
    GET = 3
    CHILDREN = 4
    SLICE = 5
    SEGMENTS = 6
    EVENTS = 7
    BACKED_UP = 8


BACKUP_KINDS: Final = frozenset({Kind.FACTS, Kind.RESOLVE, Kind.SLICE, Kind.SEGMENTS, Kind.BACKED_UP})


def selection(paths: Iterable[bytes]) -> bytes:
    """Encode paths for a SLICE request. A path that ends with a slash stands for its whole subtree, except the root."""
    return b"".join(path + b"\0" for path in paths)


def selected_paths(encoded: bytes | None) -> list[bytes]:
    """Decode a `selection`. An ordinary path selects nothing."""
    return (encoded or b"").split(b"\0")[:-1]


class HistoryRequest(NamedTuple):
    """The request for all kinds. Unused fields are empty, and `after` is None to start from the beginning."""

    kind: int
    zxid: int = NEWEST
    path: bytes | None = b"/"
    after: bytes | None = None
    text: str | None = ""

    @classmethod
    def decode(cls, reader: Reader) -> HistoryRequest:
        return cls(reader.int32(), reader.int64(), reader.buffer(), reader.buffer(), reader.string())

    def encode(self) -> bytes:
        fixed = _FIXED.pack(self.kind, self.zxid)
        return fixed + jute.buffer(self.path) + jute.buffer(self.after) + jute.string(self.text)
