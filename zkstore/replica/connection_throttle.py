"""Connection throttling: a rate limit on session requests. It is off by default.

After an outage, all clients reconnect at once. Spreading their sessions over a few seconds keeps the server responsive
to those that are connected. A client that finds the bucket empty is disconnected, and retries.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class BlueSettings:
    """Parameters of BLUE, an active queue management algorithm that drops connections at random before tokens run out.

    Attributes:
        chance: returns a random number from 0 to 1, like random.random.
        freeze_ms: the minimum time between changes of the drop probability.
        increase, decrease: how far the probability rises if the bucket is empty, and falls if it is full.
        full_ratio: the bucket counts as full while at most this fraction of it is missing.
    """

    chance: Callable[[], float]
    freeze_ms: int
    increase: float = 0.02
    decrease: float = 0.002
    full_ratio: float = 0.0


class TokenBucket:
    """A bucket of `tokens` tokens that gains `fill_count` every `fill_ms`. If `tokens` is 0, there is no limit.

    A new session costs `new_weight`, a resumed one `renewed_weight`, and a local one `local_weight`. `tokens` and
    `fill_count` are measured in new sessions. With `blue`, some requests are also dropped at random.
    """

    def __init__(
        self,
        tokens: int,
        fill_ms: int,
        fill_count: int,
        *,
        new_weight: int = 1,
        renewed_weight: int = 1,
        local_weight: int = 1,
        blue: BlueSettings | None = None,
    ) -> None:
        self._tokens = tokens * new_weight
        self._fill_ms = fill_ms
        self._fill_count = fill_count * new_weight
        self._new_weight = new_weight
        self._renewed_weight = renewed_weight
        self._local_weight = local_weight
        self._left = self._tokens
        self._filled_ms: int | None = None
        self._blue = blue
        self._drop_probability = 0.0
        self._frozen_until_ms = 0

    @property
    def drop_probability(self) -> float:
        """The probability that a session is refused although tokens are available."""
        return self._drop_probability

    @property
    def deficit(self) -> int:
        """The number of tokens missing from a full bucket."""
        return self._tokens - self._left

    def take(self, now_ms: int, *, is_renewed: bool = False, is_local: bool = False) -> bool:
        """Take the tokens for one session, or return False if it is refused. `now_ms` must be monotonic.

        A resumed session costs `renewed_weight`, whether or not it is local.
        """
        if self._tokens == 0:
            return True
        if self._filled_ms is None:
            self._filled_ms = now_ms
        fills = (now_ms - self._filled_ms) // self._fill_ms
        self._filled_ms += fills * self._fill_ms
        self._left = min(self._tokens, self._left + fills * self._fill_count)
        if self._blue is not None and self._should_drop(self._blue, now_ms):
            return False
        weight = self._renewed_weight if is_renewed else self._local_weight if is_local else self._new_weight
        if self._left < weight:
            return False
        self._left -= weight
        return True

    def _should_drop(self, blue: BlueSettings, now_ms: int) -> bool:
        if now_ms > self._frozen_until_ms:
            self._frozen_until_ms = now_ms + blue.freeze_ms
            if self._left == 0:
                self._drop_probability = min(1.0, self._drop_probability + blue.increase)
            elif self._tokens - self._left <= round(self._tokens * blue.full_ratio):
                self._drop_probability = max(0.0, self._drop_probability - blue.decrease)
        return blue.chance() < self._drop_probability


UNLIMITED: Final = TokenBucket(0, 1, 1)
