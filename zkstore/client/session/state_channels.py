"""The channels through which `Client.states` reports each new state of a session."""

from __future__ import annotations

from math import inf
from typing import Any

lazy import trio

from zkstore.client import loops
from zkstore.client.loops import Mailbox
from zkstore.client.session.state import SessionState


class StateChannels:
    """The open channels of one client. They are trio's memory channels under trio, and otherwise `Mailbox`es.

    A channel has no size limit. It grows slowly, because each connection adds only a few states, and the client limits
    how often it reconnects.
    """

    def __init__(self) -> None:
        self._senders: list[Any] = []

    def open(self, state: SessionState, *, is_final: bool) -> Any:
        """Return the receiving end of a new channel that starts with `state`. After a final state, the channel ends."""
        sender: Any
        receiver: Any
        if loops.wants_trio():
            sender, receiver = trio.open_memory_channel[SessionState](inf)
        else:
            sender = receiver = Mailbox[SessionState]()

        sender.send_nowait(state)
        if is_final:
            sender.close()
        else:
            self._senders = [*filter(_has_receiver, self._senders), sender]
        return receiver

    def send(self, state: SessionState) -> None:
        """Send a new state to each channel that its user has not closed."""
        self._senders = list(filter(_has_receiver, self._senders))
        for sender in self._senders:
            sender.send_nowait(state)

    def close(self) -> None:
        """End all channels. The states that they hold can still be received."""
        for sender in self._senders:
            sender.close()
        self._senders.clear()


def _has_receiver(sender: Any) -> bool:
    if isinstance(sender, Mailbox):
        return not sender.closed
    return bool(sender.statistics().open_receive_channels)
