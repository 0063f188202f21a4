"""Defines which errors are transient, and the backoff of `Client.retry`."""

import random
from typing import Final

from zkstore import errors
from zkstore.client import arguments

TRANSIENT_REJECTIONS: Final = (
    errors.NotReadOnlyError,
    errors.SessionExpiredError,
    errors.SessionMovedError,
    errors.SystemFailureError,
    errors.ThrottledOpError,
)
SESSION_ERRORS: Final = (errors.SessionExpiredError, errors.SessionLostError, errors.SessionMovedError)
TRANSIENT_ERRORS: Final = (errors.ConnectionLossError, errors.SessionLostError, *TRANSIENT_REJECTIONS)

TRIES_MAX: Final = 10

_PAUSE_S_MIN: Final = 0.05
_PAUSE_S_MAX: Final = 2.0


class Retries:
    """Counts the tries of one call of `retry`, and computes its backoff."""

    def __init__(self, function: object, tries_max: int | None) -> None:
        if not callable(function):
            raise TypeError(f"give the function and its arguments, as retry(client.get, '/a'); not {function!r}")
        if tries_max is not None:
            arguments.check_count("tries_max", tries_max)
        self._tries_max = tries_max
        self._tries = 0

    def pause_s(self, error: Exception, *, has_client_ended: bool) -> float:
        """Return how long to wait after a failed try. Raises `error` if no further try is allowed."""
        self._tries += 1
        if has_client_ended:
            raise error
        if self._tries == self._tries_max:
            error.add_note(f"this was the last of {self._tries} tries")
            raise error
        # The exponent is capped so that endless retries cannot overflow the float.
        longest_s = min(_PAUSE_S_MAX, _PAUSE_S_MIN * 2.0 ** min(self._tries - 1, 10))
        return random.uniform(longest_s / 2, longest_s)
