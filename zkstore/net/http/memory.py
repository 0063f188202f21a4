"""The memory of HTTP requests: each borrows from the server's limit for its body, its work and its answer."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, Protocol

from zkstore.net.http.messages import HttpError

_FREE_BYTES: Final = 64 << 10  # Probes and small writes stay below this, so they are never refused.


class Lender(Protocol):
    """`replica.connection_memory.ConnectionMemory`."""

    def lend(self, size: int) -> bool:
        """Whether there is so much memory. If so, it is taken until `take_back`."""

    def take_back(self, size: int) -> None:
        """So much of what was lent is free again."""


@dataclass(slots=True)
class _Loan:
    lender: Lender
    asked_bytes: int = 0
    lent_bytes: int = 0


_loan: Final[ContextVar[_Loan | None]] = ContextVar("loan", default=None)


@contextmanager
def borrowing(lender: Lender | None) -> Iterator[None]:
    """Around one request and its answer. Without a lender there is no limit."""
    loan = None if lender is None else _Loan(lender)
    token = _loan.set(loan)
    try:
        yield
    finally:
        _loan.reset(token)
        if loan is not None:
            loan.lender.take_back(loan.lent_bytes)


def borrow(size: int) -> None:
    """The present request needs so much more until its answer is sent. Raises HttpError. Not for threads."""
    loan = _loan.get()
    if loan is None:
        return
    loan.asked_bytes += size
    if loan.asked_bytes > _FREE_BYTES:
        if not loan.lender.lend(loan.asked_bytes - loan.lent_bytes):
            raise HttpError(
                503,
                f"the server has no memory for this request, which needs {1 + (loan.asked_bytes >> 20)} MiB or more;"
                " try again later, ask for less at once, or raise memoryBytesMax",
                {"Retry-After": "5"},
            )
        loan.lent_bytes = loan.asked_bytes
