"""The order of one turn, which is one pass of the server's loop over its clients (`turns`).

The client port, the simulator, the fuzzer and the tests all run this loop.

1. Process all new input, so that its writes share one group commit. Reads are replied to at once.
2. Handle the reports of the disk and the peers, which commit earlier writes.
3. Propose the writes and send the replies so far, so that light clients need not wait for the next step.
4. Serve the fair queue of heavy clients and jobs. Then propose their writes, and send their replies.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import final

from zkstore.native import compiled, use_compiled
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow.host import LoopHost
from zkstore.replica.flow.turns import Turns

Arrivals = list[tuple[ClientConnection, bytes]]


@compiled
@final
class TurnLoop:
    """Takes one replica's turns. Its caller must not sleep while `replica.turns.is_busy`.

    Args:
        propose: hands the new writes to the leader or the disk, if they are due (`batching`).
        send: sends these connections' output, and then calls `Gate.on_sent` for each connection.
    """

    __slots__ = ("_propose", "_replica", "_send", "_turns")

    def __init__(
        self, replica: LoopHost, propose: Callable[[], object], send: Callable[[list[ClientConnection]], None]
    ) -> None:
        self._replica = replica
        self._turns: Turns = replica.turns
        self._propose = propose
        self._send = send

    def turn(self, batches: Iterable[Arrivals] = (), callbacks: Sequence[Callable[[], object]] = ()) -> None:
        """Take a whole turn."""
        self.begin()
        for arrivals in batches:
            self._replica.receive_all(arrivals)
        self.finish(callbacks)

    @compiled
    def begin(self) -> None:
        """Begin a turn. The caller then passes the input to `receive_all`, and may send replies in between."""
        self._turns.begin()

    @compiled
    def finish(self, callbacks: Sequence[Callable[[], object]]) -> None:
        """Take steps 2 to 4. The `callbacks` handle news from the disk or the peers."""
        replica = self._replica
        # Read `is_busy` before the callbacks run. They may make room in the write window for queued work, but that
        # work can wait until new input has been read.
        is_busy = self._turns.is_busy
        if callbacks and replica.window.holds_writers():  # So many writes are in flight that further ones wait.
            self._propose()  # The disk can then sync new writes during a long commit.
        for callback in callbacks:
            callback()
        self.settle()
        if is_busy:
            replica.serve_queue()
            self.settle()

    @compiled
    def settle(self) -> None:
        """Hand on the writes, and send the replies. Call this after an event outside a turn, too."""
        self._propose()
        ready = self._replica.ready  # the connections with output to send
        while ready:
            connections = list(ready)
            ready.clear()
            self._send(connections)


use_compiled(__name__)
