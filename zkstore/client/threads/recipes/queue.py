"""The blocking wrappers of a queue and its items."""

from contextlib import AbstractAsyncContextManager

from zkstore.client.recipes.queue import Queue, QueueItem
from zkstore.client.threads.loop import OpenBlock
from zkstore.client.threads.recipes.lock import BlockingHeld, keep_for_this_thread
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    ContextWrapper,
    Forwarded,
    blocking_method,
    factory_method,
    plain_method,
)


class BlockingQueueItem(BlockingHeld):
    """A `QueueItem` for threads.

    If you lose your claim to the item, for example because your session expires, your code keeps running. However, the
    item then stays in the queue when your `with` block ends.
    """

    id = Forwarded[str]()
    data = Forwarded[bytes]()
    tries = Forwarded[int]()
    requeue = plain_method(QueueItem.requeue)


class _BlockingTake(ContextWrapper[AbstractAsyncContextManager[QueueItem]]):
    def __enter__(self) -> BlockingQueueItem:
        return self._enter(self._inner, self._item)

    def _item(self, item: QueueItem, block: OpenBlock[QueueItem]) -> BlockingQueueItem:
        keep_for_this_thread(item, block)
        return BlockingQueueItem(self._loop, item, block.body_over)

    def _note_failure(self, value: QueueItem, error: BaseException) -> None:
        value._fail(error)


class BlockingQueue(BlockingWrapper[Queue]):
    """A `Queue` for threads: `with client.queue("/jobs").take() as item: work(item.data)`."""

    path = Forwarded[str]()
    tries_max = Forwarded[int | None]()
    retry_delay_ms = Forwarded[float]()
    retry_delay_ms_max = Forwarded[float]()
    put = blocking_method(Queue.put)
    take = factory_method(Queue.take, lambda: _BlockingTake)
    size = blocking_method(Queue.size)
    dead = blocking_method(Queue.dead)
    put_back = blocking_method(Queue.put_back)
    discard = blocking_method(Queue.discard)
