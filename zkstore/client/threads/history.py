"""The blocking wrapper of the server's history."""

from zkstore.client.history import History
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    blocking_method,
    iterator_method,
)


class BlockingHistory(BlockingWrapper[History]):
    """A `History` for threads: `client.history.get_at("/config", client.history.resolve("2h ago"))`."""

    facts = blocking_method(History.facts)
    resolve = blocking_method(History.resolve)
    get_at = blocking_method(History.get_at)
    children_at = blocking_method(History.children_at)
    events = iterator_method(History.events)
    slices = iterator_method(History.slices)
    records_at = blocking_method(History.records_at)
    segments = blocking_method(History.segments)
    report_backup = blocking_method(History.report_backup)
