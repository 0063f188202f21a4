"""The interface between the world and a server process, with clients (`member_host`) or without (`peer_host`)."""

from __future__ import annotations

from typing import Protocol

from tools.sim.world.disk import CheckpointImage, ImageBuilder, Row, Sessions
from zkstore.consensus.effects import DiskEffect, Effect
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.peer import Peer
from zkstore.protocol.messages import LeaseMessage, LinkMessage, Vote


class HostImages(ImageBuilder, Protocol):
    """The checkpoint format of one kind of host."""

    def blank(self, config: Membership) -> CheckpointImage:
        """Return the image from before the first transaction."""

    def rows(self, image: CheckpointImage) -> list[Row]:
        """Return the rows that a snapshot of this image sends."""

    def sessions(self, image: CheckpointImage) -> Sessions:
        """Return the sessions that a snapshot of this image sends."""


class SimulatedHost(Protocol):
    """One server process, from start to crash. The world collects its effects after each call."""

    @property
    def peer(self) -> Peer:
        """Its consensus state machine, for reading only."""

    @property
    def applied(self) -> LogPosition:
        """The last position that its state machine has applied."""

    @property
    def digest(self) -> int:
        """The digest of its state."""

    def set_time(self, now_ms: int, time_ms: int) -> None:
        """Set the monotonic clock and the wall clock. The world does this before each call."""

    def take_effects(self) -> list[Effect]:
        """Return the effects that the world must carry out."""

    def start(self) -> None:
        """Start the server."""

    def tick(self) -> None:
        """Run the timers. This and the following methods pass their events to `Peer`."""

    def on_vote(self, vote: Vote) -> None: ...

    def on_lease_message(self, server_id: int, message: LeaseMessage) -> None: ...

    def dialled(self, link: int, server_id: int) -> None: ...

    def accepted(self, link: int) -> None: ...

    def received(self, link: int, message: LinkMessage) -> None: ...

    def broke(self, link: int) -> None: ...

    def disk_done(self, effects: list[DiskEffect]) -> None: ...

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None: ...

    def disk_ok(self) -> None: ...

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None: ...

    def write(self, count: int, size: int) -> bool:
        """Propose `count` txns. Return False if the server cannot do so now."""

    def sync(self) -> bool:
        """Start to confirm that this server still leads. Return False if it cannot."""

    def reconfigure(self, joining: str | None, leaving: str | None, new_members: str | None = None) -> bool:
        """Propose a membership change. Return False if that is not possible now."""

    def image(self) -> CheckpointImage:
        """Return the current state, for a checkpoint."""
