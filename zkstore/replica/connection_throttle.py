"""Connection throttling: a rate limit on session requests. It is off by default.

After an outage, all clients reconnect at once. Spreading their sessions over a few seconds keeps the server responsive
to those that are connected. Each session takes tokens from a bucket. A client that finds the bucket empty is
disconnected, and retries.
"""

from zkstore.replica.settings import ReplicaSettings


class TokenBucket:
    """The bucket that the `throttle_*` settings describe.

    The settings give the bucket's size and each refill as a number of new sessions.

    With `throttle_freeze_ms`, it also drops connections at random before its tokens run out. That is BLUE, an algorithm
    for active queue management.

    Attributes:
        deficit: the number of tokens missing from a full bucket.
        drop_probability: the probability that a session is refused although tokens are available.
    """

    def __init__(self, settings: ReplicaSettings) -> None:
        self.deficit = 0
        self.drop_probability = 0.0
        self._settings = settings
        new_weight = settings.throttle_new_weight if settings.throttle_weighs else 1
        self._capacity = settings.throttle_tokens * new_weight
        self._fill_count = settings.throttle_fill_count * new_weight
        self._filled_ms: int | None = None  # when tokens were last added; None before the first use
        self._frozen_until_ms = 0

    def take(self, now_ms: int, *, is_renewed: bool = False, is_local: bool = False) -> bool:
        """Take the tokens for one session, or return False if it is refused. `now_ms` must be monotonic.

        A resumed session costs `throttle_renewed_weight`, whether or not it is local.
        """
        settings = self._settings
        if self._capacity == 0:  # Throttling is off.
            return True
        if self._filled_ms is None:
            self._filled_ms = now_ms
        fills = (now_ms - self._filled_ms) // settings.throttle_fill_ms
        self._filled_ms += fills * settings.throttle_fill_ms
        self.deficit = max(0, self.deficit - fills * self._fill_count)
        if settings.throttle_freeze_ms is not None and self._should_drop(settings.throttle_freeze_ms, now_ms):
            return False
        weight = 1
        if settings.throttle_weighs:
            new_weight = settings.throttle_local_weight if is_local else settings.throttle_new_weight
            weight = settings.throttle_renewed_weight if is_renewed else new_weight
        if self.deficit + weight > self._capacity:
            return False
        self.deficit += weight
        return True

    def _should_drop(self, freeze_ms: int, now_ms: int) -> bool:
        """Decide at random whether to refuse a session. The probability is adjusted at most once in `freeze_ms`."""
        settings = self._settings
        if now_ms > self._frozen_until_ms:
            self._frozen_until_ms = now_ms + freeze_ms
            if self.deficit == self._capacity:
                self.drop_probability = min(1.0, self.drop_probability + settings.throttle_drop_increase)
            elif self.deficit <= round(self._capacity * settings.throttle_decrease_ratio):
                self.drop_probability = max(0.0, self.drop_probability - settings.throttle_drop_decrease)
        return settings.chance() < self.drop_probability
