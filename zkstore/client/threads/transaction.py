"""The blocking wrapper of a transaction."""

from functools import partial
from typing import (
    Self,
)

from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
    chaining_method,
    documented_as,
    plain_method,
)
from zkstore.client.transaction import Transaction
from zkstore.model.stat import Stat


class BlockingTransaction(BlockingWrapper[Transaction]):
    """A `Transaction` for threads: `with client.transaction() as both: both.delete("/old").create("/new")`."""

    _survives_fork = False  # Recreating it after a fork would lose its pending writes.

    __len__ = plain_method(Transaction.__len__)
    create = chaining_method(Transaction.create)
    set = chaining_method(Transaction.set)
    delete = chaining_method(Transaction.delete)
    check = chaining_method(Transaction.check)
    results = Forwarded[list[str | Stat | None]]()

    @documented_as(Transaction.commit)
    def commit(self) -> list[str | Stat | None]:
        # Take the writes in this thread. After a time limit, the loop might otherwise send those that it adds next.
        return self._call(partial(self._inner._commit, self._inner._begin_commit()))

    def __enter__(self) -> Self:
        self._inner._enter_block()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        transaction = self._inner
        try:
            if kind is None and transaction._is_unsent:
                self.commit()
        finally:
            transaction._leave_block()
