"""Memory accounting for HTTP requests: each borrows from the server's budget for its body, work and response."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, Protocol

from zkstore.net.http.messages import HttpError

_FREE_BYTES: Final = 64 << 10  # Probes and small writes stay below this, so they are never refused.


class Lender(Protocol):
    """The server's memory budget, implemented by `replica.connection_memory.ConnectionMemory`."""

    def reserve_for_http(self, size: int) -> bool:
        """Reserve `size` bytes until `release_for_http`, and return whether they were available."""

    def release_for_http(self, size: int) -> None:
        """Release `size` reserved bytes."""


@dataclass(slots=True)
class _Loan:
    lender: Lender
    needed_bytes: int = 0
    lent_bytes: int = 0


_loan: Final[ContextVar[_Loan | None]] = ContextVar("loan", default=None)


@contextmanager
def borrowing(lender: Lender | None) -> Iterator[None]:
    """Account for one request and its response. Without a lender, there is no limit."""
    loan = None if lender is None else _Loan(lender)
    token = _loan.set(loan)
    try:
        yield
    finally:
        _loan.reset(token)
        if loan is not None:
            loan.lender.release_for_http(loan.lent_bytes)


def borrow(size: int) -> None:
    """Reserve `size` more bytes until the current request's response is sent.

    Raises HttpError if the memory is not available. Do not call this from a worker thread.
    """
    loan = _loan.get()
    if loan is None:
        return
    loan.needed_bytes += size
    if loan.needed_bytes > _FREE_BYTES:
        if not loan.lender.reserve_for_http(loan.needed_bytes - loan.lent_bytes):
            raise HttpError(
                503,
                f"the server has no memory for this request, which needs {1 + (loan.needed_bytes >> 20)} MiB or more;"
                " try again later, ask for less at once, or raise memoryBytesMax",
                {"Retry-After": "5"},
            )
        loan.lent_bytes = loan.needed_bytes
