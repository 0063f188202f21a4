"""The blocking wrapper of a transaction."""

from functools import partial
from typing import (
    Self,
)

from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
    blocking_method,
    chaining_method,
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
    commit = blocking_method(Transaction.commit)
    results = Forwarded[list[str | Stat | None]]()

    def __enter__(self) -> Self:
        self._loop.run_sync(self._inner._enter_block)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self._call(partial(self._inner.__aexit__, None))
        else:
            self._loop.run_sync(self._inner._leave_block)
