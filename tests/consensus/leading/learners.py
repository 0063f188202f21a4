"""A leader's script with more kinds of learners: wiped ones, late ones, and ones that only answer Pings."""

from typing import Self

from tests.consensus.harness import members
from tests.consensus.script import ENSEMBLE, LeaderScript, ack, new_leader_ack
from zkstore.consensus import effects as fx
from zkstore.consensus.leading.leader import Leader
from zkstore.protocol import messages as m

OBSERVER = 6
THREE = members(1, 2, 3, observers=(OBSERVER,))
FIVE = members(1, 2, 3, 4, 5, observers=(OBSERVER,))
SOLE = members(1, observers=(OBSERVER,))
EMPTY_LINEAGE = m.Lineage((), 0, 0, 0, 0, 0)


class Elected(LeaderScript):
    """Server 1 after it has won an election. A tick is 2 s, syncLimit 10 s, and the link timeout 12 s."""

    def having(self, **settings: object) -> Self:
        """Change these settings."""
        self.core.settings = self.core.settings._replace(**settings)
        return self

    def begin(self, **circumstances: bool) -> Self:
        """Start discovery."""
        self.role = Leader(self.core, **circumstances)
        self.role.begin()
        return self

    def join_as(self, server_id: int, enrolment: int = m.ENROLLED, **fields: object) -> list[m.LinkMessage]:
        """Deliver a Join on a new link, and return the replies."""
        self.role.accept(server_id * 10)
        join = m.Join(m.JOIN, m.VERSION, server_id, ENSEMBLE, 0, 0, enrolment)
        return self.receive(server_id, join._replace(**fields))

    def syncing(self, *server_ids: int, enrolment: int = m.ENROLLED) -> Self:
        """Let these learners join with the leader's log, and promise the epoch."""
        for server_id in server_ids:
            self.join_as(server_id, enrolment)
        self.disk_all()
        for server_id in server_ids:
            self.ack_epoch(server_id, 0, *self.core.durable)
        self.disk_all()
        return self

    def serving(self, *server_ids: int, enrolment: int = m.ENROLLED) -> Self:
        """Like `syncing`, and let them adopt the epoch."""
        self.syncing(*server_ids, enrolment=enrolment)
        for server_id in server_ids:
            self.receive(server_id, new_leader_ack(self.role.epoch))
        return self

    def ack_all(self, *server_ids: int, after_ms: int = 0) -> None:
        """Let these learners acknowledge the whole log."""
        self.core.running_ms += after_ms
        for server_id in server_ids:
            self.receive(server_id, ack(self.core.end.zxid))

    def write(self, *server_ids: int) -> None:
        """Propose a txn, which reaches the leader's disk and those of these learners."""
        self.propose()
        self.disk_all()
        self.ack_all(*server_ids)

    def pong(self, server_id: int, ping_number: int = 0) -> None:
        """Deliver a Pong."""
        self.receive(server_id, m.Pong(m.PONG, ping_number, 0, ()))

    def wait(self, duration_ms: int) -> str | None:
        """Pass time in which all learners send Pongs, and nothing else. Return why the role has ended, if it has."""
        self.role.tick()
        for left_ms in range(duration_ms, 0, -1_000):
            self.core.running_ms += min(left_ms, 1_000)
            for handle in self.role.handlers():
                self.pong(handle.server_id)
            self.role.tick()
        return self.core.leaving

    def told(self, server_id: int, kind: type) -> list[m.LinkMessage]:
        """Return all messages of a kind that a learner has been sent so far."""
        return [message for link, message in self.all(fx.Send) if link == server_id * 10 and type(message) is kind]
