"""Apache's QuorumPacket, which carries everything between a learner and its leader except the snapshot stream.

    int kind, long zxid, buffer data, vector of (ustring scheme, ustring id)

Packets have no length prefix, so only their own fields show where they end. `PacketStream` splits a byte stream into
packets. The functions at the end encode a learner's payloads and decode the leader's.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple

from zkstore.apache.receive_buffer import ReceiveBuffer
from zkstore.errors import PeerMessageError
from zkstore.model.integers import unpack_int32
from zkstore.protocol import jute

REQUEST: Final = 1
PROPOSAL: Final = 2
ACK: Final = 3
COMMIT: Final = 4
PING: Final = 5
REVALIDATE: Final = 6
SYNC: Final = 7
INFORM: Final = 8
COMMIT_AND_ACTIVATE: Final = 9
NEW_LEADER: Final = 10
FOLLOWER_INFO: Final = 11
UP_TO_DATE: Final = 12
DIFF: Final = 13
TRUNC: Final = 14
SNAP: Final = 15
OBSERVER_INFO: Final = 16
LEADER_INFO: Final = 17
ACK_EPOCH: Final = 18
INFORM_AND_ACTIVATE: Final = 19

PROTOCOL_VERSION: Final = 0x10000
"""The version of ZooKeeper 3.4 and later. A lower value would select the protocol of 3.3."""

NO_EPOCH: Final = -1
"""The epoch in the ACK_EPOCH of a learner without a vote."""

_HEAD: Final = Struct(">iqi")  # kind, zxid, length of the data
_LEARNER_INFO: Final = Struct(">qiq")  # server id, protocol version, config version
_REQUEST_HEADER: Final = Struct(">qii")  # session id, cxid, opcode
_SESSION: Final = Struct(">qi")  # session id, timeout
_VALIDITY: Final = Struct(">qB")  # session id, whether it is valid


class Packet(NamedTuple):
    """One packet. Only a REQUEST has `identities`, the (scheme, id) pairs of its client."""

    kind: int
    zxid: int
    data: bytes | None = None
    identities: tuple[tuple[str, str], ...] | None = None

    def encode(self) -> bytes:
        """Return the packet in wire format."""
        length = -1 if self.data is None else len(self.data)
        head = _HEAD.pack(self.kind, self.zxid, length) + (self.data or b"")
        if self.identities is None:
            return head + jute.NULL
        return head + jute.vector(jute.string(scheme) + jute.string(name) for scheme, name in self.identities)


class PacketStream:
    """Parses packets from the bytes of one connection, in whatever chunks they arrive.

    `bytes_max` limits a packet's data, and separately the total size of its identities.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._window = ReceiveBuffer()

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        self._window.feed(data)

    def take(self) -> Packet | None:
        """Return the next packet, or None if more bytes are needed.

        Raises PeerMessageError as soon as an invalid length arrives.
        """
        window = self._window
        # `end` is how far the packet is known to extend. Once that much has arrived, parsing starts again.
        end = window.at + _HEAD.size
        while end <= len(window.data) or window.has(end - window.at):
            data, at = window.data, window.at
            kind, zxid, length = _HEAD.unpack_from(data, at)
            if not -1 <= length <= self._bytes_max:
                raise PeerMessageError(
                    f"a packet of kind {kind} cannot have {length:,} bytes of data; {self._bytes_max:,} are allowed"
                )

            start = at + _HEAD.size
            stop = start + length if length > 0 else start
            end = stop + 4  # The number of identities follows the data.
            if end > len(data):
                continue

            identities = None
            if data[stop:end] != jute.NULL:
                identities, end = self._identities(data, stop)
                if identities is None:
                    continue

            window.at = end
            return Packet(kind, zxid, None if length < 0 else data[start:stop], identities)
        return None

    def rest(self) -> bytes:
        """Remove and return the bytes after the last packet. A SNAP is followed by a stream in another format."""
        return self._window.rest()

    def _identities(self, data: bytes, at: int) -> tuple[tuple[tuple[str, str], ...] | None, int]:
        """Return the identities at `at`, and the offset of their end.

        If they are incomplete, return None, and the offset that `data` must reach before parsing can go further.
        """
        (count,) = unpack_int32(data, at)
        end_max = at + 4 + self._bytes_max
        if not 0 <= count <= self._bytes_max // 8:  # Each identity has at least two 4-byte lengths.
            raise PeerMessageError(f"a packet cannot name {count:,} identities")

        at += 4
        texts: list[str] = []
        while len(texts) < 2 * count:
            start = at + 4
            if start > len(data):
                return None, start
            (length,) = unpack_int32(data, at)
            at = start + length
            if length < 0 or at > end_max:
                raise PeerMessageError(f"an identity cannot have {length:,} bytes")
            if at > len(data):
                return None, at
            texts.append(data[start:at].decode("utf-8", "replace"))
        return tuple(zip(texts[::2], texts[1::2], strict=True)), at


# --- what a learner sends -------------------------------------------------------------------------


def learner_info(server_id: int) -> bytes:
    """Encode an OBSERVER_INFO or FOLLOWER_INFO payload. Its config version is 0, which every leader accepts."""
    return _LEARNER_INFO.pack(server_id, PROTOCOL_VERSION, 0)


def request(session_id: int, cxid: int, opcode: int, body: bytes) -> bytes:
    """Encode a REQUEST payload for a client's write or sync. `body` is the request after its xid and opcode."""
    return _REQUEST_HEADER.pack(session_id, cxid, opcode) + body


def revalidation(session_id: int, timeout_ms: int) -> bytes:
    """Encode a REVALIDATE payload, which asks whether a reconnecting client's session is still alive."""
    return _SESSION.pack(session_id, timeout_ms)


def touched_sessions(sessions: Iterable[tuple[int, int]]) -> bytes:
    """Encode a PING reply's payload: the id and timeout in ms of each session that was active since the last reply.

    The payload may be empty, but must not be null.
    """
    return b"".join([_SESSION.pack(*session) for session in sessions])


# --- what the leader replies ----------------------------------------------------------------------


class Validity(NamedTuple):
    """The leader's reply to a REVALIDATE."""

    session_id: int
    is_valid: bool


def validity(data: bytes | None) -> Validity:
    """Decode the payload of the leader's REVALIDATE. Raises PeerMessageError."""
    if data is None or len(data) != _VALIDITY.size:
        raise PeerMessageError(f"a session's validity has {_VALIDITY.size} bytes, not {len(data or b'')}")
    session_id, is_valid = _VALIDITY.unpack(data)
    return Validity(session_id, is_valid != 0)
