"""What the simulated world needs of a server, whether it has clients (`member_host`) or not (`peer_host`)."""

from __future__ import annotations

from typing import Protocol

from tools.sim.world.disk import CheckpointImage, Images, Row, Sessions
from zkstore.consensus.effects import DiskEffect, Effect
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.peer import Peer
from zkstore.protocol.messages import LinkMessage, Vote


class HostImages(Images, Protocol):
    """What checkpoints look like for the kind of hosts in a world."""

    def blank(self, config: Membership) -> CheckpointImage:
        """Before the first transaction."""

    def rows(self, image: CheckpointImage) -> list[Row]:
        """What is sent of an image."""

    def sessions(self, image: CheckpointImage) -> Sessions:
        """And its sessions."""


class SimulatedHost(Protocol):
    """One life of a server, from start to crash. After each call the world takes its effects."""

    @property
    def peer(self) -> Peer:
        """Its part in agreement, to be looked at only."""

    @property
    def applied(self) -> LogPosition:
        """Up to where its state machine has come."""

    @property
    def digest(self) -> int:
        """Of its state."""

    def set_time(self, now_ms: int, time_ms: int) -> None:
        """Before each call: the clock that never goes back, and the calendar."""

    def take_effects(self) -> list[Effect]:
        """What is left for the world to do."""

    def start(self) -> None:
        """Begin."""

    def tick(self) -> None:
        """See `Peer` for this and what follows."""

    def heard(self, vote: Vote) -> None: ...

    def dialled(self, link: int, server_id: int) -> None: ...

    def accepted(self, link: int) -> None: ...

    def received(self, link: int, message: LinkMessage) -> None: ...

    def broke(self, link: int) -> None: ...

    def disk_done(self, effects: list[DiskEffect]) -> None: ...

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None: ...

    def disk_ok(self) -> None: ...

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None: ...

    def write(self, count: int, size: int) -> bool:
        """Somebody asks this server for a write of `count` txns; False if it cannot just now."""

    def sync(self) -> bool:
        """Somebody asks whether this server's state is fresh; False if it cannot say."""

    def reconfigure(self, joining: str | None, leaving: str | None, new_members: str | None = None) -> bool:
        """Somebody asks for another membership; False if that cannot be just now."""

    def image(self) -> CheckpointImage:
        """The state as of now, for a checkpoint."""
