"""The blocking wrapper of a partitioner."""

from collections.abc import Callable
from typing import (
    Any,
    NoReturn,
)

from zkstore.client.recipes.partitioner import Partitioner
from zkstore.client.threads.callbacks import check_callback
from zkstore.client.threads.partition_calls import PartitionCalls
from zkstore.client.threads.recipes.lock import BlockingHeld
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
)
from zkstore.errors import SessionLostError


class BlockingPartitioner(BlockingWrapper[Partitioner]):
    """A `Partitioner` for threads: `client.partitioner("/shards", 16).run(consume)`."""

    path = Forwarded[str]()
    name = Forwarded[str]()
    partitions = Forwarded[tuple[str | int, ...]]()

    def run(self, function: Callable[[Any, BlockingHeld], object]) -> NoReturn:
        """Call `function(partition, held)` in a separate thread for each partition (part of the job) assigned to you.

        When a partition is reassigned, `held.is_lost` becomes true. `function` must notice that and end, for example by
        using `held.check()` or `held.wait_lost()`. Another client gets the partition only after `function` has ended.

        `run` never returns normally. It ends if an error occurs, you press Ctrl-C, a signal handler calls `sys.exit()`,
        a `time_limit` expires, or the client is closed. Except after an error, it first waits up to 10 s for the
        running calls of `function` to end. A call that takes longer keeps its partition until it returns or the process
        ends.
        """
        check_callback(function)
        loop = self._loop
        PartitionCalls(
            loop, self._inner, lambda partition, held, over: function(partition, BlockingHeld(loop, held, over))
        ).run()
        raise SessionLostError("the client is closed")
