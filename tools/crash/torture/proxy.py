"""Disrupts the traffic between one worker and all servers at random, handshakes and pings included."""

import time
from collections.abc import Sequence
from random import Random
from typing import Final

from zkstore.testing.proxy import Proxy
from zkstore.testing.relay import REPLIES, REQUESTS, Relay

_ONE_IN: Final = 6
_LATE_S: Final = (0.01, 0.4)


class RandomProxy(Proxy):
    """Forwards all traffic until one of its attributes says otherwise.

    Attributes:
        delay_s: the maximum random delay of each chunk.
        drops_replies: sometimes close the connection instead of forwarding a reply, after the request took effect.
        is_late: sometimes close the connection on a request, and forward it after the client may have reconnected.
        disrupted: the numbers of dropped replies and of late requests.
    """

    def __init__(self, addresses: Sequence[tuple[str, int]], random: Random) -> None:
        super().__init__(",".join(f"{host}:{port}" for host, port in addresses))
        self._random = random
        self.delay_s = 0.0
        self.drops_replies = self.is_late = False
        self.disrupted = {REPLIES: 0, REQUESTS: 0}

    @property
    def held(self) -> Sequence[str]:
        """The directions, REQUESTS and REPLIES, in which traffic is currently held back."""
        return self._silenced

    @held.setter
    def held(self, directions: Sequence[str]) -> None:
        self._silenced = list(directions)

    def _on_chunk(self, relay: Relay, direction: str) -> None:
        self.requests.clear()  # A run may take hours.
        self.timeline.clear()
        super()._on_chunk(relay, direction)
        if self.delay_s:
            time.sleep(self._random.uniform(0, self.delay_s))
        if (self.is_late if direction == REQUESTS else self.drops_replies) and not self._random.randrange(_ONE_IN):
            self.disrupted[direction] += 1
            relay.cut_client()
            if direction == REQUESTS:
                time.sleep(self._random.uniform(*_LATE_S))
