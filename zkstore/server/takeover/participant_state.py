"""The state machine that decides when a new server takes over from the Apache ensemble that it follows.

Every new server starts as a non-voting follower and goes through these stages. The `coordinator` in the operator's
command drives them, and may die at any point.

    FOLLOWING   Normal operation.
    PREPARED    The server knows the request, and gives each txn its own segment. Only now are some voters, the *held*
                ones, stopped for at least `hold_ms`. The other voters are too few for a quorum, so no later proposal is
                committed.
    PASSED      The server has passed the barrier: it sent the leader a query, and has logged all that preceded the
                reply. The leader may now die, because this server has every acknowledged write.
    ARMED       All new servers have passed, and that is on disk. `Founding` says where the common history ends.
    SUCCEEDED   The held voters died while they were stopped, so nothing has been committed since.

A server takes the last step by itself. A stopped process keeps its port open, while the machine of a dead one refuses
connections. So a held voter that refuses connections before `hold_ms` is over has died while stopped. Once the
remaining voters are too few for a quorum, the takeover has succeeded. A server that could not observe this in time
learns it from one that did, or from the command.

No acknowledged write is lost. Such a write was committed before the held voters were stopped. So it was proposed before
every barrier query, and it preceded every reply. `Founding.after_zxid` is the lowest zxid among the replies. Later txns
were acknowledged to no client, and are truncated. So all new servers start with the same history.

The two ensembles never both continue. The held voters are killed only while they are stopped, and only once all new
servers are ARMED. If enough of them survive to form a quorum with the leader, they commit a later txn. A server that
sees such a commit, or a newer Apache leader, returns to FOLLOWING. An ARMED server that has seen neither outcome
(`is_doubtful`) requests a write without effect, which only a live ensemble can commit. Until the server knows the
outcome, it does not let the old leader truncate the txns that preceded the barrier (`keeps_zxid`), because that leader
may not know yet that it has lost its quorum.

This module is pure: the caller reports events, with their times on a monotonic clock.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Any, Final, NamedTuple

from zkstore.model.zxid import epoch_of, make


class TakeoverStage(Enum):
    """A new server's stage. The module's docstring explains each one."""

    FOLLOWING = "following"
    PREPARED = "prepared"
    PASSED = "passed"
    ARMED = "armed"
    SUCCEEDED = "succeeded"


Place = tuple[str, int]
"""Host and port."""

_NAME_BYTES: Final = 16


class TakeoverRequest(NamedTuple):
    """The request that the command sends to every new server before it stops any voter.

    Attributes:
        name: 32 random hexadecimal digits, which become the new ensemble's id.
        epoch: the epoch of Apache's leader.
        held: the election ports of the voters to stop, which are all but the leader.
        hold_ms: the least time for which they stay stopped.
        time_ms: the wall clock time.
        servers: the client addresses of the new servers.
        left: the election ports of Apache's leader, and then of its observers.
    """

    name: str
    epoch: int
    held: tuple[Place, ...]
    hold_ms: int
    time_ms: int
    servers: tuple[Place, ...] = ()
    left: tuple[Place, ...] = ()

    @property
    def voters(self) -> tuple[Place, ...]:
        """The election ports of all of Apache's voters."""
        return (*self.held, *self.left[:1])

    @classmethod
    def of(cls, fields: Sequence[Any]) -> TakeoverRequest:
        """Build a request from its fields as decoded from JSON or msgpack. Raises ValueError."""
        try:
            name, epoch, held, hold_ms, time_ms, servers, left = fields
            held, servers, left = _places(held), _places(servers), _places(left)
            if len(bytes.fromhex(name)) != _NAME_BYTES or not held:
                raise ValueError(name)
            return cls(name, int(epoch), held, int(hold_ms), int(time_ms), servers, left)
        except (TypeError, ValueError) as error:
            raise ValueError(f"{fields!r:.80} is not an order for a takeover") from error


def _places(pairs: Sequence[Any]) -> tuple[Place, ...]:
    return tuple((str(host), int(port)) for host, port in pairs)


class Founding(NamedTuple):
    """The point where the new ensemble's history begins. It is the same on all of its servers.

    Attributes:
        after_zxid: the last txn of the Apache ensemble that is kept.
        zxid: the new ensemble's first txn, in an epoch above all of Apache's.
    """

    name: str
    after_zxid: int
    zxid: int
    time_ms: int


class ParticipantState:
    """One new server's state in a takeover.

    Attributes:
        stage: the current stage.
        request: the current or most recent request.
        needs_barrier: the caller must send the barrier query to the leader, and then call `passed`.
        barrier_zxid: the last zxid on disk when the barrier was passed.
        founding: where the common history ends; set from ARMED on.
        reason: why the last attempt failed.
    """

    def __init__(
        self,
        founding: Founding | None = None,
        *,
        has_succeeded: bool = False,
        order: TakeoverRequest | None = None,
    ) -> None:
        """Restore the state from disk. After a restart, an ARMED server cannot tell whether the held voters died."""
        self.stage = TakeoverStage.FOLLOWING
        if founding is not None:
            self.stage = TakeoverStage.SUCCEEDED if has_succeeded else TakeoverStage.ARMED
        self.request = order
        self.needs_barrier = False
        self.barrier_zxid = 0
        self.founding = founding
        self.reason = ""
        self._hold_ends_ms = 0
        self._reachable: set[Place] = set()
        self._refusing: set[Place] = set()

    # --- requests from the command: each returns an error message, or "" on success -------------------

    def prepare(self, order: TakeoverRequest, epoch: int, now_ms: int) -> str:
        """Become PREPARED, before any voter is stopped. `epoch` is that of this server's leader, or 0."""
        if self.stage in (TakeoverStage.ARMED, TakeoverStage.SUCCEEDED):
            return f"this server is {self.stage.value} already"
        if not epoch:
            return "this server is not in sync with a leader of the old ensemble"
        if epoch != order.epoch:
            return f"this server follows the leader of epoch {epoch}, not of epoch {order.epoch}"
        self._begin(TakeoverStage.PREPARED)
        self.request = order
        self._hold_ends_ms = now_ms + order.hold_ms
        return ""

    def start_barrier(self, name: str, now_ms: int) -> str:
        """Start the barrier, now that all held voters are stopped.

        Earlier refused connections no longer count, because such a voter may have been restarted.
        """
        error = self._check_stage(name, TakeoverStage.PREPARED, now_ms)
        if not error:
            self.needs_barrier = True
        self._refusing.clear()
        return error

    def arm(self, name: str, after_zxid: int, now_ms: int) -> str:
        """Become ARMED. All new servers have passed, and `after_zxid` is their lowest `barrier_zxid`.

        The caller first stores the result of `founding_of` on disk, and removes it again if this fails.
        """
        error = self._check_stage(name, TakeoverStage.PASSED, now_ms)
        if error:
            return error
        assert self.request is not None, "a prepared server has an order"
        if after_zxid > self.barrier_zxid:
            return f"this server has the txns up to {self.barrier_zxid:#x}, not up to {after_zxid:#x}"
        self.founding = founding_of(self.request, after_zxid)
        self.stage = TakeoverStage.ARMED
        return ""

    def succeed(self, name: str) -> str:
        """Become SUCCEEDED, because the command or another new server knows that the held voters died while stopped."""
        if self.founding is None or self.founding.name != name:
            return "this server is not armed for that takeover"
        self.stage = TakeoverStage.SUCCEEDED
        return ""

    def withdraw(self, name: str) -> str:
        """Abort the takeover. No held voter was killed, or so few that the Apache ensemble continues."""
        if self.stage is TakeoverStage.SUCCEEDED:
            return "this server has taken over already"
        if self.name == name:
            self._begin(TakeoverStage.FOLLOWING, "the takeover was called off")
        return ""

    def _check_stage(self, name: str, stage: TakeoverStage, now_ms: int) -> str:
        self.tick(now_ms)
        if self.stage is not stage or self.name != name:
            reason = f": {self.reason}" if self.reason else ""
            return f"this server is {self.stage.value}, not {stage.value}{reason}"
        return ""

    @property
    def name(self) -> str:
        """The name of the current or most recent takeover, or "" if there was none."""
        if self.founding is not None:
            return self.founding.name
        return "" if self.request is None else self.request.name

    # --- events ---------------------------------------------------------------------------------------

    def passed(self, zxid: int) -> None:
        """Record that the leader has replied to the barrier query, and that all txns up to `zxid` are on disk."""
        if self.stage is TakeoverStage.PREPARED and self.needs_barrier:
            self.needs_barrier = False
            self.barrier_zxid = zxid
            self.stage = TakeoverStage.PASSED

    def is_doubtful(self, now_ms: int) -> bool:
        """Return whether the hold time is over, and this server did not see whether the held voters resumed or died."""
        return self.stage is TakeoverStage.ARMED and now_ms >= self._hold_ends_ms

    def keeps_zxid(self, epoch: int) -> int:
        """Return the zxid below which a leader of `epoch` may not roll this server back, by truncation or snapshot.

        The result is 0 if there is no such limit.
        """
        if self.stage is TakeoverStage.PASSED and self.request is not None and epoch <= self.request.epoch:
            return self.barrier_zxid
        if self.stage is not TakeoverStage.ARMED or self.founding is None or epoch >= epoch_of(self.founding.zxid):
            return 0
        return self.founding.after_zxid

    @property
    def are_held_stopped(self) -> bool:
        """Whether the command has reported the held voters as stopped.

        A connection that was refused before then proves nothing, because that voter may have been restarted.
        """
        return self.needs_barrier or self.stage in (TakeoverStage.PASSED, TakeoverStage.ARMED)

    @property
    def to_watch(self) -> tuple[Place, ...]:
        """The addresses that the caller must dial repeatedly, reporting each result."""
        if self.request is None or self.stage in (TakeoverStage.FOLLOWING, TakeoverStage.SUCCEEDED):
            return ()
        return self.request.held

    @property
    def reachable_count(self) -> int:
        """The number of held voters that this server can reach, and whose death it would therefore detect."""
        return len(self._reachable)

    def accepted(self, place: Place) -> None:
        """Record that a held voter accepted a connection, which a stopped process also does."""
        self._reachable.add(place)
        self._refusing.discard(place)

    def refused(self, place: Place, now_ms: int) -> None:
        """Record a refused connection. It counts only if the voter accepted one before, to rule out a firewall."""
        if place in self._reachable and now_ms < self._hold_ends_ms:
            self._refusing.add(place)
        self._decide()

    def _decide(self) -> None:
        if self.stage is TakeoverStage.ARMED and self.request is not None:
            ended = len(self._refusing.intersection(self.request.held))
            voters = 1 + len(self.request.held)
            if not are_quorum(voters - ended, voters=voters):
                self.stage = TakeoverStage.SUCCEEDED

    def committed(self, zxid: int) -> None:
        """Record that Apache's leader has committed `zxid`."""
        if self.stage is TakeoverStage.ARMED and self.founding is not None and zxid > self.founding.after_zxid:
            self._begin(TakeoverStage.FOLLOWING, f"the old ensemble goes on: it has committed {zxid:#x}")

    def led(self, epoch: int) -> None:
        """Record that this server is in sync with Apache's leader of `epoch`."""
        if self.stage in (TakeoverStage.FOLLOWING, TakeoverStage.SUCCEEDED):
            return
        if self.founding is not None:
            expected_epoch = epoch_of(self.founding.zxid) - 1  # The new ensemble begins one epoch after Apache's.
        elif self.request is not None:
            expected_epoch = self.request.epoch
        else:
            expected_epoch = 0
        if epoch != expected_epoch:
            self._begin(TakeoverStage.FOLLOWING, f"the old ensemble has a new leader, of epoch {epoch}")

    def lost(self) -> None:
        """Record that the link to the leader is lost. Before the barrier is passed, this aborts the takeover."""
        if self.stage is TakeoverStage.PREPARED:
            self._begin(TakeoverStage.FOLLOWING, "the connection to the old ensemble's leader broke")

    def tick(self, now_ms: int) -> None:
        """Abort on timeout. An ARMED server stays ARMED, because other servers may have seen the takeover succeed."""
        if self.stage in (TakeoverStage.PREPARED, TakeoverStage.PASSED) and now_ms >= self._hold_ends_ms:
            self._begin(TakeoverStage.FOLLOWING, "the takeover took too long")

    def _begin(self, stage: TakeoverStage, reason: str = "") -> None:
        self.stage = stage
        self.reason = reason
        self.needs_barrier = False
        self.barrier_zxid = 0
        self.founding = None
        self._reachable.clear()
        self._refusing.clear()


_FIRST_COUNTER: Final = 1


def are_quorum(count: int, *, voters: int) -> bool:
    """Return whether `count` of Apache's voters are a quorum."""
    return 2 * count > voters


def founding_of(order: TakeoverRequest, after_zxid: int) -> Founding:
    """Return the `Founding` for a request, once the common end of the old history is known."""
    return Founding(order.name, after_zxid, make(order.epoch + 1, _FIRST_COUNTER), order.time_ms)
