"""A fake Apache leader, as seen on the quorum port by one observer or non-voting follower."""

from collections.abc import Callable
from struct import Struct
from typing import Final

from tools.harness.fake_apache import formats
from tools.harness.fake_apache.ensemble import Ensemble
from zkstore.apache import packets, txns
from zkstore.apache.packets import Packet, PacketStream
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.protocol.opcodes import Opcode

_REQUEST: Final = Struct(">qii")
_SESSION: Final = Struct(">qi")


class Leader:
    """The current leader's end of one connection. A protocol violation by the learner fails an assertion.

    The ensemble may commit txns at any time, and `take_output` then sends them.

    Attributes:
        reported_sessions: the (session id, timeout in ms) pairs that the learner has reported in its replies to pings.
        sync_kind: the packet type that synchronised the learner: DIFF, TRUNC or SNAP.
        is_stopped: if set, proposals are not committed, as if the quorum were lost.
    """

    def __init__(
        self,
        ensemble: Ensemble,
        *,
        kept: int = 500,
        reads_log: bool = True,
        meanwhile: Callable[[], None] = lambda: None,
        serves: bool = True,
    ) -> None:
        """Configure how the leader synchronises its learner.

        It has the newest `kept` txns in memory, and sends older ones only with `reads_log`. It calls `meanwhile` during
        synchronisation, so that a test can add concurrent writes. If `serves` is false, the leader has no quorum yet,
        and what it has sent may be lost.
        """
        self.serves = serves
        self.reported_sessions: list[tuple[int, int]] = []
        self.sync_kind = 0
        self.is_stopped = False
        self._ensemble = ensemble
        self._epoch = ensemble.epoch
        self._kept = kept
        self._reads_log = reads_log
        self._meanwhile = meanwhile
        self._received = PacketStream(1 << 20)
        self._outgoing: list[bytes] = []
        self._sent_count = 0  # the number of txns sent, counted from the start of the history
        self._handle = self._begin
        self._has_acknowledged = self._is_up_to_date = False
        self._pings: list[int] = []
        self._follower = False
        self._unconfirmed: list[int] = []
        self._uncommitted: list[int] = []

    def receive(self, data: bytes) -> None:
        """Process bytes from the learner."""
        self._received.feed(data)
        while (packet := self._received.take()) is not None:
            self._handle(packet)

    def take_output(self) -> bytes:
        """Return the pending bytes for the learner. Once another server leads, always return b""."""
        if self._ensemble.epoch != self._epoch:
            return b""
        if self._has_acknowledged and self.serves and not self._is_up_to_date:
            self._is_up_to_date = True
            self._send(packets.UP_TO_DATE, -1)
        if self.sync_kind:
            self._inform()
            if not self.is_stopped:
                self.commit()
        output, self._outgoing = b"".join(self._outgoing), []
        return output

    def ping(self) -> None:
        """Queue a ping, as Apache does every half tick."""
        if self.sync_kind:
            self._send(packets.PING, self._ensemble.zxid)
            if self._is_up_to_date or self.sync_kind != packets.SNAP:  # a learner that awaits a snapshot does not reply
                self._pings.append(self._ensemble.zxid)

    def _send(self, kind: int, zxid: int, data: bytes | None = None) -> None:
        self._outgoing.append(Packet(kind, zxid, data).encode())

    def _inform(self) -> None:
        for body in self._ensemble.bodies[self._sent_count :]:
            zxid = txns.header_of(body).zxid
            self._send(packets.PROPOSAL if self._follower else packets.INFORM, zxid, body)
            if self._follower:
                self._unconfirmed.append(zxid)
                self._uncommitted.append(zxid)
        self._sent_count = len(self._ensemble.bodies)

    def commit(self) -> None:
        """Commit all proposals that were sent to a follower."""
        for zxid in self._uncommitted:
            self._send(packets.COMMIT, zxid)
        self._uncommitted.clear()

    # --- joining ----------------------------------------------------------------------------------

    def _begin(self, packet: Packet) -> None:
        assert packet.kind in (packets.OBSERVER_INFO, packets.FOLLOWER_INFO)
        assert packet.data is not None and len(packet.data) == 20
        self._ensemble.learners.append(int.from_bytes(packet.data[:8]))
        self._follower = packet.kind == packets.FOLLOWER_INFO
        self._send(packets.LEADER_INFO, self._epoch << 32, formats.i32(packets.PROTOCOL_VERSION))
        self._handle = self._synchronise

    def _synchronise(self, packet: Packet) -> None:
        assert packet.kind == packets.ACK_EPOCH and packet.data == formats.i32(packets.NO_EPOCH)
        began, last = len(self._ensemble.bodies), self._ensemble.zxid
        self.sync_kind, zxid, self._sent_count = self._choose(packet.zxid)
        self._send(self.sync_kind, zxid)
        self._meanwhile()
        if self.sync_kind == packets.SNAP:
            snapshot = self._ensemble.snapshot(began, len(self._ensemble.bodies), digest=False)
            self._outgoing.append(formats.stream(snapshot))
            self._sent_count = max(began - 1, 0)  # the last txn before the snapshot may be sent again
        assert self.sync_kind != packets.SNAP or zxid == last
        for body in self._ensemble.bodies[self._sent_count :]:
            txn_zxid = txns.header_of(body).zxid
            self._send(packets.PROPOSAL, txn_zxid, body)
            self._send(packets.COMMIT, txn_zxid)
        self._sent_count = len(self._ensemble.bodies)
        self._send(packets.NEW_LEADER, self._epoch << 32, self._ensemble.members)
        self._handle = self._acknowledged

    def _choose(self, position: int) -> tuple[int, int, int]:
        """Choose how to sync a learner at `position`. Return (packet type, zxid, the learner's txn count)."""
        zxids = [txns.header_of(body).zxid for body in self._ensemble.bodies]
        last, count = self._ensemble.zxid, len(zxids)
        kept = zxids[-self._kept :] or [last]
        is_fresh = not counter_of(position)
        if position == last:
            return packets.DIFF, last, count
        if position > kept[-1] and not is_fresh:
            return packets.TRUNC, kept[-1], count
        if position < kept[0] and not (self._reads_log and zxids and zxids[0] <= position):
            return packets.SNAP, last, count
        if position > kept[-1]:
            return packets.SNAP, last, count
        place = next(place for place, zxid in enumerate(zxids) if zxid >= position)
        if zxids[place] == position:
            return packets.DIFF, kept[-1], place + 1
        if is_fresh:
            return packets.DIFF, kept[-1], place
        if epoch_of(zxids[place]) != epoch_of(position):
            return packets.SNAP, last, count
        return packets.TRUNC, zxids[place - 1], place

    def _acknowledged(self, packet: Packet) -> None:
        """Expect the ACK of NEWLEADER. Nothing may precede it, not even the reply to a ping."""
        assert packet == Packet(packets.ACK, self._epoch << 32)
        self._has_acknowledged = True
        self._handle = self._in_sync

    # --- in sync --------------------------------------------------------------------------------------

    def _in_sync(self, packet: Packet) -> None:
        if packet.kind == packets.ACK and packet.zxid != self._epoch << 32:
            assert packet.zxid == self._unconfirmed.pop(0), "each txn is confirmed once, in order"
        elif packet.kind == packets.ACK:
            pass
        elif packet.kind == packets.PING:
            assert packet.data is not None and packet.zxid == self._pings.pop(0)
            self.reported_sessions += _SESSION.iter_unpack(packet.data)
        elif packet.kind == packets.REVALIDATE:
            self._revalidate(packet.data or b"")
        else:
            assert packet.kind == packets.REQUEST and packet.zxid == -1 and packet.data is not None
            session_id, cxid, opcode = _REQUEST.unpack_from(packet.data)
            if opcode == Opcode.SYNC:
                self._inform()
                self._send(packets.SYNC, 0)
            else:
                body = packet.data[_REQUEST.size :]
                self._ensemble.submit(self, session_id, cxid, opcode, body, packet.identities)

    def _revalidate(self, data: bytes) -> None:
        session_id, _ = _SESSION.unpack(data)
        is_valid = session_id in self._ensemble.trees[-1].sessions
        if is_valid:
            self._ensemble.owners[session_id] = self
        self._inform()
        self._send(packets.REVALIDATE, -1, formats.i64(session_id) + bytes([is_valid]))
