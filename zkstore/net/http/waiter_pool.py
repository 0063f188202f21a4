"""The places of *waiters*, which are requests that wait for a change, and so hold their connections for a long time.

A connection with a place does not count against the port's `slots`. It keeps its place after the response, because its
client will soon wait again. If no place is free, a new waiter takes the place of a connection that is not waiting, and
that one counts against the slots again. So only the requests that wait now can make the pool refuse another.

At a crowded port, a program's connection gets a free place even before it waits. Otherwise a fleet would connect anew
for each request, and be too busy with handshakes ever to begin waiting.
"""

from collections import Counter
from collections.abc import Collection, Hashable
from typing import Protocol

from zkstore.net.http.messages import HttpError


class Budget(Protocol):
    """What a place costs the server, implemented by `server.waiter_budget.WaiterBudget`."""

    def reserve(self) -> str | None:
        """Reserve what one more place needs. If that is not available, return the reason."""

    def release(self) -> None:
        """Release what one place has reserved."""


class WaiterPool:
    """Up to `count_max` places, and half as many for one login. Without a `budget`, there is no other limit."""

    def __init__(self, count_max: int) -> None:
        self.budget: Budget | None = None
        self._count_max = count_max
        self._waiting: dict[Hashable, Collection[Hashable]] = {}  # the logins of each connection that waits
        self._resting: dict[Hashable, None] = {}  # the other connections with a place, oldest first
        self._counts: Counter[Hashable] = Counter()  # the waiters of each login

    def __len__(self) -> int:
        return len(self._waiting) + len(self._resting)

    def __contains__(self, connection: Hashable) -> bool:
        return connection in self._waiting or connection in self._resting

    def begin_wait(self, connection: Hashable, logins: Collection[Hashable]) -> None:
        """Count a connection as a waiter of each of these logins, unless it waits already. Raises HttpError."""
        if connection in self._waiting:
            return
        half = (self._count_max + 1) // 2
        if any(self._counts[login] >= half for login in logins):
            raise _refusal(f"you have {half} requests waiting at this server, which is the limit for one login")

        if connection in self._resting:
            del self._resting[connection]
        elif (reason := self._add_place()) is not None:
            if not self._resting:
                raise _refusal(reason)
            del self._resting[next(iter(self._resting))]
        self._waiting[connection] = logins
        self._counts.update(logins)

    def offer_place(self, connection: Hashable) -> None:
        """Give a connection a free place, if there is one, although it does not wait now."""
        if connection not in self and self._add_place() is None:
            self._resting[connection] = None

    def _add_place(self) -> str | None:
        """Reserve another place, or return why there is none."""
        if len(self) >= self._count_max:
            return f"{self._count_max} requests are waiting at this server, which is its limit"
        return None if self.budget is None else self.budget.reserve()

    def end_wait(self, connection: Hashable) -> None:
        """Stop counting a connection as a waiter, if it is one. It keeps its place."""
        logins = self._waiting.pop(connection, None)
        if logins is None:
            return
        self._resting[connection] = None
        for login in logins:
            self._counts[login] -= 1
            if not self._counts[login]:
                del self._counts[login]

    def remove(self, connection: Hashable) -> None:
        """Free the place of a closed connection, if it has one."""
        self.end_wait(connection)
        if connection in self._resting:
            del self._resting[connection]
            if self.budget is not None:
                self.budget.release()


def _refusal(reason: str) -> HttpError:
    return HttpError(503, f"{reason}; ask another server, or try again later", {"Retry-After": "5"})
