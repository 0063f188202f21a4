"""Test harness: the client of a mirror's stream, on a replica without sockets."""

from typing import Any

import msgpack

from tests.replica.client import Client, Reply
from zkstore.client.chroot import Chroot
from zkstore.client.recipes.mirror_copy import Change, MirrorCopy, Znode
from zkstore.protocol import mirror as wire
from zkstore.protocol.mirror import ALL_LEVELS, HEAD, MIRROR, XID_MIRROR, Levels, MirrorRequest, Status, Verb

TOP = b"/m"


class Follower:
    """A client of one stream."""

    def __init__(self, client: Client, top: bytes = TOP, depth: int = ALL_LEVELS, *, asks: bool = True) -> None:
        """Unless it `asks` for its depth, it gets all levels, as from a server that knows no depth."""
        self.client, self.top = client, top
        self.asked_depth = depth if asks else ALL_LEVELS
        self.copy = MirrorCopy(top.decode(), Chroot(""))
        self.copy.levels = Levels(top, depth)
        self.changes: list[Change] = []
        self.moments: list[tuple[int, dict[str, Znode]]] = []
        self.status: Status | None = None
        self.entries: list[wire.Entry] = []
        self.received = b""
        self.open()

    def say(self, verb: Verb, *fields: Any) -> None:
        self.client.request(MIRROR, MirrorRequest(verb, 1, *fields).encode())

    def open(self) -> None:
        self.entries = []
        self.say(Verb.OPEN, self.copy.zxid, 0, self.top, self.copy.ticket, self.asked_depth)

    def read(self) -> bool:
        """Consume what has arrived, acknowledge it, and return whether there was anything."""
        frames = [each for each in self.client.take() if isinstance(each, Reply) and each.xid == XID_MIRROR]
        for frame in frames:
            self.received += frame.body
            _, status, ticket = HEAD.unpack_from(frame.body)
            self.status = Status(status)
            for entry in msgpack.unpackb(frame.body[HEAD.size :]):
                if entry[0] == wire.ROWS:
                    self.entries[-1][4].update(self.copy.rows(*entry[1:]))
                else:
                    self.entries.append([*entry, {}])
            if status in (Status.BEHIND, Status.CURRENT):
                self.changes += self.copy.apply(self.entries)
                self.entries, self.copy.zxid, self.copy.ticket = [], frame.zxid, ticket
                self.moments.append((frame.zxid, dict(self.copy.znodes)))
        self.say(Verb.MORE, -1, sum(len(frame.body) for frame in frames))
        return bool(frames)

    def read_all(self) -> None:
        replica = self.client.world.replica
        while self.read() or replica.turns.is_busy:
            replica.serve_queue()
