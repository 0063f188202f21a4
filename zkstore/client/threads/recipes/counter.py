"""The blocking wrapper of a counter."""

from zkstore.client.recipes.counter import Counter
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
    blocking_method,
)


class BlockingCounter(BlockingWrapper[Counter]):
    """A `Counter` for threads: `number = client.counter("/invoices/last").add(1)`."""

    path = Forwarded[str]()
    get = blocking_method(Counter.get)
    add = blocking_method(Counter.add)
