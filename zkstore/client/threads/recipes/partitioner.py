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
        """Be a member, and call `function(partition, held)` in a separate thread for each partition that you hold.

        When a partition is reassigned, `held` counts as lost. `function` must then end, for example after
        `held.check()` or `held.wait_lost()`, and the next member waits for that. `run` ends only by an error, Ctrl-C, a
        time limit or the client's `close()`. After Ctrl-C, `sys.exit()` in a signal handler, or a time limit, `run`
        waits for the calls to end, as `close()` does. A call that runs longer keeps its partition
        until it returns, or the process ends.
        """
        check_callback(function)
        loop = self._loop
        PartitionCalls(
            loop, self._inner, lambda partition, held, over: function(partition, BlockingHeld(loop, held, over))
        ).run()
        raise SessionLostError("the client is closed")
